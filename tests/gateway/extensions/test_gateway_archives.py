"""A gateway serves elections' records and archives as files, and bounds the work and the disk space that they take."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from gateway.config import LimitsConfig
from gateway.extensions.evidence import record_files
from gateway.service import Gateway
from light.reading.record_writer import RecordWriter, Snapshot
from tests.support.chain.meeting import NO, YES, Meeting, entries_of, verify
from tests.support.gateway.network import Network, key_for, until

RECORD, ARCHIVE = "/api/elections/1/record", "/api/elections/1/archive"


@pytest.fixture
def written(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The elections whose records were written."""
    ids: list[int] = []
    write = RecordWriter.write

    async def noted(self: RecordWriter, snapshot: Snapshot, file: Any) -> None:
        ids.append(snapshot.facts.stored.id)
        await write(self, snapshot, file)

    monkeypatch.setattr(RecordWriter, "write", noted)
    return ids


def counted(network: Network) -> Meeting:
    meeting = Meeting(network.node).create()
    meeting.vote(YES, YES, YES, NO, NO)
    meeting.finish()
    return meeting


async def caught_up(gateway: Gateway, network: Network) -> None:
    await until(lambda: gateway.follower.head.header == network.node.chain.head, "the gateway has the last block")


def files_of(network: Network) -> list[Path]:
    return sorted((network.folder / "gateway" / "records").iterdir())


@pytest.mark.slow
async def test_readers_share_one_file_which_outlives_a_restart(network: Network, written: list[int]) -> None:
    meeting = counted(network)
    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        *records, archive = await asyncio.gather(*(api.get(path) for path in [RECORD] * 5 + [ARCHIVE]))
    (record,) = {one.content for one in records}
    assert verify(network.folder, record, *meeting.genesis_option(network.folder))["exit"] == 0
    assert archive.content == entries_of(record)[f"{meeting.paper.definition.uuid}.bel"]
    assert [int(one.headers["Content-Length"]) for one in (records[0], archive)] == [len(record), len(archive.content)]
    (file,) = files_of(network)
    file.with_name("left-by-a-crash.partial").write_bytes(b"x")
    network.node.mine()
    async with network.gateway() as (gateway, api), network.gateway("other") as (other, other_api):
        await caught_up(gateway, network)
        again = await api.get(RECORD)
        assert (again.content, again.headers["ETag"]) == (record, records[0].headers["ETag"])
        assert (written, files_of(network)) == ([1], [file])
        await caught_up(other, network)
        theirs = await other_api.get(ARCHIVE)
        assert (theirs.content, theirs.headers["ETag"]) == (archive.content, archive.headers["ETag"])
        assert (await other_api.get(RECORD)).headers["ETag"] != again.headers["ETag"]  # it proves another block
        file.unlink()
        assert (await api.get(ARCHIVE)).content == archive.content


@pytest.mark.slow
@pytest.mark.parametrize("path", [RECORD, ARCHIVE])
async def test_ranges_and_etags(network: Network, path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_files, "PART_BYTES", 1000)
    counted(network)
    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        whole = await api.get(path)
        data, tag, size = whole.content, whole.headers["ETag"], len(whole.content)
        for headers, status, content, content_range in (
            ({"Range": "bytes=10-2509"}, 206, data[10:2510], f"bytes 10-2509/{size}"),
            ({"Range": "bytes=10-", "If-Range": tag}, 206, data[10:], f"bytes 10-{size - 1}/{size}"),
            ({"Range": "bytes=-7"}, 206, data[-7:], f"bytes {size - 7}-{size - 1}/{size}"),
            ({"Range": f"bytes=0-{2 * size}"}, 206, data, f"bytes 0-{size - 1}/{size}"),
            ({"Range": "bytes=10-", "If-Range": '"older"'}, 200, data, None),
            ({"Range": "bytes=0-1,5-6"}, 200, data, None),
            ({"If-None-Match": '"older"'}, 200, data, None),
            ({"If-None-Match": f'"older", {tag}'}, 304, b"", None),
        ):
            got = await network.client.get(api.url + path, headers=headers)
            assert (got.status_code, got.content, got.headers.get("Content-Range")) == (status, content, content_range)
        outside = await api.get(path, headers={"Range": f"bytes={size}-"})
        assert (outside.status_code, outside.headers["Content-Range"]) == (416, f"bytes */{size}")
        head = await network.client.head(api.url + path)
        assert (head.content, head.headers["Content-Length"], head.headers["ETag"]) == (b"", str(size), tag)


@pytest.mark.slow
async def test_a_record_follows_its_election_and_the_folder_keeps_its_size(
    network: Network, written: list[int]
) -> None:
    meeting = Meeting(network.node)
    for meeting_id in (3, 2, 1):
        meeting.id = meeting_id
        meeting.create("open")
    async with network.gateway(limits=LimitsConfig(records_bytes_max=40_000)) as (gateway, api):
        for voter in range(3):
            ballot = meeting.ballot(voter)
            assert meeting.cast(ballot) == [0]
            await caught_up(gateway, network)
            verdict = verify(network.folder, (await api.get(RECORD)).content, "--tracker", meeting.tracker(ballot))
            assert (verdict["exit"], verdict["tracker"], len(files_of(network))) == (3, "counts", 1)
        written.clear()
        for number in (2, 1, 3, 1, 2):  # there is room for two
            assert (await api.get(f"/api/elections/{number}/record")).status_code == 200
            assert sum(path.stat().st_size for path in files_of(network)) <= 40_000
        assert written == [2, 3, 2]


async def test_a_large_record_delays_neither_votes_nor_small_records(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    meeting, began, go_on, write = Meeting(network.node), asyncio.Event(), asyncio.Event(), RecordWriter.write
    meeting.id = 2
    meeting.create("open").vote(*[YES] * 20)

    async def slow(self: RecordWriter, snapshot: Snapshot, file: Any) -> None:
        if snapshot.facts.stored.id == 2:
            began.set()
            await go_on.wait()
        await write(self, snapshot, file)

    monkeypatch.setattr(RecordWriter, "write", slow)
    monkeypatch.setattr(record_files, "SMALL_BYTES_MAX", 1000)
    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        large = asyncio.create_task(api.get("/api/elections/2/record"))
        await asyncio.wait_for(began.wait(), 20)
        assert (await api.vote("ada", wait=20)).json()["status"] == "confirmed"
        assert verify(network.folder, (await api.get(RECORD)).content)["ballots"] == 1
        go_on.set()
        assert verify(network.folder, (await large).content)["ballots"] == 20


@pytest.mark.slow
@pytest.mark.parametrize("method", ["poa_getLogLeaves", "eth_getProof"])
async def test_lying_validators_spoil_no_record(network: Network, method: str) -> None:
    counted(network)

    def lie(called: str, result: Any) -> Any:
        if called == method == "poa_getLogLeaves":
            return [one | {"leaf": one["leaf"] + "00" * 50_000} for one in result]
        return result | {"accountProof": result["accountProof"][1:]} if called == method else result

    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        for proxy in network.proxies:
            proxy.tamper = lie
        assert (await api.get(RECORD)).status_code == 503
        for honest in network.proxies:
            honest.tamper = None
            assert verify(network.folder, (await api.get(RECORD)).content)["exit"] == 0
            (file,) = files_of(network)
            file.unlink()
            honest.tamper = lie


async def test_a_record_leaves_room_for_the_journal(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    meeting = Meeting(network.node).create("open")
    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        assert (await api.get(RECORD)).status_code == 200
        meeting.vote(YES)
        await caught_up(gateway, network)
        monkeypatch.setattr("light.reading.record_writer.FREE_BYTES_MIN", 1 << 62)
        assert ((await api.get(RECORD)).json()["code"], files_of(network)) == ("no-room", [])


async def test_refusals(network: Network) -> None:
    meeting = Meeting(network.node).create(keyed=False)
    meeting.id = 2
    meeting.create("open")
    key, entry = key_for("read")
    async with network.gateway(api_keys=(entry,), pages={"public": ()}) as (gateway, api):
        await caught_up(gateway, network)
        assert [(await api.get(path)).status_code for path in (RECORD, ARCHIVE)] == [401, 401]
        (network.folder / "gateway" / "records").write_text("in the folder's way")
        for path, code in (
            (ARCHIVE, "no-key"),
            ("/api/elections/2/archive", "not-secret"),
            ("/api/elections/3/record", "unknown-election"),
            (RECORD, "no-room"),
        ):
            assert (await api.get(path, headers={"X-API-Key": key})).json()["code"] == code


DAMAGES: dict[str, Callable[[bytes], bytes]] = {
    "512 bytes short": lambda whole: whole[:-512],
    "1,024 bytes short": lambda whole: whole[:-1024],
    "empty": lambda _: b"",
    "without its first entry": lambda whole: whole[1024:],
    "one bit": lambda whole: whole[:1600] + bytes([whole[1600] ^ 1]) + whole[1601:],
    "longer": lambda whole: whole + bytes(512),
}


@pytest.mark.slow
@pytest.mark.parametrize("is_running", [True, False])
async def test_a_damaged_file_is_written_anew(network: Network, written: list[int], is_running: bool) -> None:
    Meeting(network.node).create("open").vote(YES, NO)
    for name, damage in DAMAGES.items():
        async with network.gateway() as (gateway, api):
            await caught_up(gateway, network)
            whole = (await api.get(RECORD)).content
            (file,) = files_of(network)
            written.clear()
            before = file.stat()
            file.write_bytes(damage(whole))
            # A disk's decay leaves the time as it was. A write changes it, but a file system's clock is coarse.
            os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns + is_running * 10**9))
            if is_running:
                assert (await api.get(RECORD)).content == whole, name
        async with network.gateway() as (gateway, api):
            await caught_up(gateway, network)
            assert (await api.get(RECORD)).content == whole, name
        assert (written, files_of(network)) == ([1], [file]), name


async def test_a_download_breaks_off_if_its_file_is_damaged_meanwhile(tmp_path: Path) -> None:
    async def write(part: bytes) -> None:
        parts.append(part)
        os.truncate(path, size - 512)

    parts: list[bytes] = []
    path = tmp_path / "record"
    size = path.write_bytes(bytes(2 * record_files.PART_BYTES))
    with pytest.raises(OSError, match="was changed during a download"):
        await record_files.RecordFile(path, size, range(0), path.stat().st_mtime_ns).send(range(size), write)
    assert len(parts) == 1

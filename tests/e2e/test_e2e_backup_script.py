"""The nightly backup, against real validators. Its hosts are folders; tests/netns runs it between machines."""

import gzip
import hashlib
import io
import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(sys.platform != "linux", reason="NOT RUN: it needs GNU's tools")]

# Runs a command in a host's folder, after the shell code in FAULT.
SSH = """#!/bin/bash
command=${*: -1}
exec bash -c "${FAULT:-:}; ${command/\\/srv\\/psephos/$HOSTS/${*: -2:1}}"
"""
FAULTS = {
    "KiB free": "df() { echo 1000; }",
    "its checksums": 'psephos() { command psephos "$@"; echo >> "$2/chain/CURRENT"; }',
    "only 0 blocks": """psephos() { command psephos "$@"; sed -i 's/"height": [0-9]*/"height": 0/' "$2"/*.json; }""",
}


def back_up(folder: Path, code: int, **variables: str) -> str:
    settings = {"VALIDATORS": "a b", "GATEWAYS": "b", "KEEP": "2", "ARCHIVES": f"{folder}/saved"}
    places = {"METRICS": str(folder), "HOSTS": str(folder), "PATH": f"{folder}{os.pathsep}{ENVIRONMENT['PATH']}"}
    environment = ENVIRONMENT | settings | places | variables
    done = subprocess.run(
        [ROOT / "deploy/backup/backup.sh"], env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == code, done.stderr
    assert not list(folder.glob("?/.backup"))
    return done.stderr


def holding(folder: Path, member: str) -> list[Path]:
    found = []
    for path in folder.rglob("*.tgz"):
        with tarfile.open(path) as archive:
            if member in archive.getnames():
                found.append(path.relative_to(folder))
    return found


def test_it_saves_what_it_can_and_evicts_no_good_archive(cluster: Cluster, tmp_path: Path) -> None:
    cluster.up()
    election = {"election_id": 7, "title": "Keys", "options": ["a", "b"], "voter_key": "random"}
    cluster.http.post(f"{cluster.gateway_url}/api/elections", json=election, headers={"Prefer": "wait=20"})
    for place, name in (("a/validator", "validator-1"), ("b/validator", "validator-2"), ("b/gateway", "gateway")):
        (tmp_path / place).parent.mkdir(exist_ok=True)
        (tmp_path / place).symlink_to(cluster.data_dir / name)
    (tmp_path / "a/backups/monday").mkdir(parents=True)
    for shared_with_group in ("b", "b/gateway/election-keys"):
        (tmp_path / shared_with_group).chmod(0o2750)
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    saved = tmp_path / "saved"
    metric = tmp_path / "psephos-backup.prom"
    for _ in range(2):
        (tmp_path / "b/.backup/backups/latest/chain").mkdir(parents=True)  # as a power cut leaves it
        back_up(tmp_path, 0)
    cluster.verb("kill", "validator-1")
    cluster.verb("kill", "validator-3")  # a network without a quorum is saved, too
    assert "validator-1" in back_up(tmp_path, 0)
    assert [len(list((saved / name).iterdir())) for name in ("chains", "validators/a", "gateways/b")] == [2, 2, 2]
    assert {path.stat().st_mode & 0o777 for path in saved.rglob("*.tgz")} == {0o600}
    assert metric.stat().st_mode & 0o777 == 0o644
    assert holding(saved, "gateway/election-keys/7.key") == [Path("gateways/b.tgz")]
    assert {path.parts[0] for path in holding(saved, "gateway/master.secret")} == {"gateways"}
    assert not holding(saved, "backups/monday")
    by_hand = subprocess.check_output(["grep", "-Ef", ROOT / "deploy/backup.patterns"], input=b"backups/latest")
    assert by_hand, "the commands of release 2.1.0 would archive no chain"

    def last_good() -> dict[Path, bytes]:
        paths = (metric, saved / "chain.tgz", *saved.glob("chains/*"), *saved.glob("validators/a/*"))
        return {path: path.read_bytes() for path in paths}

    before = last_good()
    others = set(saved.glob("gateways/b/*"))
    (tmp_path / "a/validator/node.key").unlink()
    for reason, fault in FAULTS.items():
        told = back_up(tmp_path, 1, FAULT=fault)
        assert reason in told
        assert "NOT saved: a chain." in told
    assert last_good() == before
    assert others.isdisjoint(saved.glob("gateways/b/*"))


# Each host sends the archive HOST.tgz as its chain, or runs SEND. Host `a` runs FAULT before other commands.
# Host `hung` accepts connections, but its commands never end.
HOSTILE_SSH = r"""#!/bin/bash
host=${*: -2:1} command=${*: -1}
case "$host $command" in
    hung*) exec sleep 600 ;;
    *"du -sk"*) echo 1 ;;
    *"df -k"*) echo 999999999 ;;
    *"psephos backup"*) eval "${SEND:-cat $HOSTS/$host.tgz}" ;;
    "a "*) exec bash -c "${FAULT:-:}; ${command/\/srv\/psephos/$HOSTS/a}" ;;
    *) exec bash -c "${command/\/srv\/psephos/$HOSTS/$host}" ;;
esac
"""
MIB = 1 << 20
ONLY_A = {"VALIDATORS": "a", "GATEWAYS": ""}


def offer_chain(
    host: Path, height: int, data: bytes = b"", padding: str = "", extra: tarfile.TarInfo | None = None
) -> bytes:
    """Let a host send a chain of one file, with the right checksum. `padding` follows the manifest's fields."""
    manifest = json.dumps({"height": height, "sha256": "0x" + hashlib.sha256(data).hexdigest()}) + padding
    with tarfile.open(path := host.with_suffix(".tgz"), "w:gz", compresslevel=1) as archive:
        for name, content in (("backup.json", manifest.encode()), ("chain/CURRENT", data)):
            member = tarfile.TarInfo(f"backups/latest/{name}")
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
        if extra is not None:
            archive.addfile(extra)
    return path.read_bytes()


def install(program: Path, script: str) -> None:
    program.write_text(script)
    program.chmod(0o755)


@pytest.fixture
def host(tmp_path: Path) -> Path:
    """The folder of host `a`. It and `b` and `c` have a validator's files, and a chain of five blocks."""
    install(tmp_path / "ssh", HOSTILE_SSH)
    for name in "abc":
        (tmp_path / name / "validator").mkdir(parents=True)
        for file in ("node.key", "genesis.json", "node.toml"):
            (tmp_path / name / "validator" / file).write_text(name)
        offer_chain(tmp_path / name, 5, name.encode())
    return tmp_path / "a"


def test_a_liar_spoils_only_its_own_copy(host: Path, tmp_path: Path) -> None:
    saved = tmp_path / "saved"
    (saved / "chain").mkdir(parents=True)
    old = [saved / f"chain/2026-01-0{day}T033000.000Z.tgz" for day in (1, 2, 3)]
    for path in old:
        path.touch()
    offer_chain(host, 10**12, b"junk")
    for expected in "abcab":
        back_up(tmp_path, 0, VALIDATORS="a b c", GATEWAYS="")
        assert (saved / "chain.tgz").samefile(saved / f"chains/{expected}.tgz")
    offer_chain(tmp_path / "c", 0)  # it was wiped
    assert "c has only 0 blocks" in back_up(tmp_path, 0, VALIDATORS="a b c", GATEWAYS="")
    assert (saved / "chain.tgz").samefile(saved / "chains/a.tgz")
    for name in "bc":
        with tarfile.open(saved / f"chains/{name}.tgz") as archive:
            assert [one.size for one in archive if one.name.endswith("CURRENT")] == [1]
    assert sorted((saved / "chain").iterdir()) == old


def test_a_bad_chain_is_refused_with_its_cause(host: Path, tmp_path: Path) -> None:
    # Two shares of 20 MiB: one for the host's copy, and one for the copy that arrives.
    install(tmp_path / "df", f"#!/bin/sh\necho {(1024 + 40) << 10}")
    good = offer_chain(host, 5, bytes(19 * MIB))
    back_up(tmp_path, 0, **ONLY_A)

    def refusal(**variables: str) -> str:
        told = back_up(tmp_path, 1, **ONLY_A, **variables)
        assert (tmp_path / "saved/chain.tgz").read_bytes() == good
        assert not list((tmp_path / "saved/.incoming").iterdir())
        return told

    link = tarfile.TarInfo("backups/latest/chain/etc")
    link.type, link.linkname = tarfile.SYMTYPE, "/etc"
    for extra in (link, tarfile.TarInfo("validator/node.toml")):
        offer_chain(host, 5, extra=extra)
        assert "not part of a chain" in refusal()
    offer_chain(host, 5, bytes(21 * MIB))
    assert "too large: over 20 MiB" in refusal()
    assert "too large: over 20 MiB" in refusal(SEND="cat /dev/zero")
    offer_chain(host, 5, padding=" " * 16 * MIB)
    assert "too large: over 16 MiB" in refusal()
    offer_chain(host, 5, padding='"sha256": "0xab" "height": 5 ' * 500_000)  # grep -o would need hours for this line
    back_up(tmp_path, 0, **ONLY_A)
    good = host.with_suffix(".tgz").read_bytes()
    (host / "backups/latest/chain").mkdir(parents=True)
    sparse = f"cd {host}; truncate -s 1T backups/latest/chain/holes; tar -Scz backups/latest/chain"
    assert "too large: over 20 MiB" in refusal(SEND=sparse)
    for cut in (good[:-9], gzip.compress(gzip.decompress(good)[:2000])):
        host.with_suffix(".tgz").write_bytes(cut)
        assert "cut short" in refusal()
    install(tmp_path / "df", "#!/bin/sh\necho 1000")
    assert "no room for a chain" in refusal()


def test_keys_and_settings_are_limited_and_stay_in_their_folder(host: Path, tmp_path: Path) -> None:
    key, archive = host / "validator/node.key", tmp_path / "saved/validators/a.tgz"
    key.rename(host / "validator/real")
    key.symlink_to("real")
    (host / "validator/copy.key").hardlink_to(host / "validator/real")
    back_up(tmp_path, 0, **ONLY_A)
    with tarfile.open(archive) as files:
        assert files.getmember("validator/node.key").size == 1
    good = archive.read_bytes()

    def refusal(**variables: str) -> str:
        told = back_up(tmp_path, 1, VALIDATORS="a b", GATEWAYS="", **variables)
        assert ("NOT saved: a. " in told, archive.read_bytes()) == (True, good)
        return told

    (host / "validator/publications").mkdir()
    for name, target in (("a.key", "/dev/zero"), ("a.key", "../../b/validator/node.key"), ("publications/all", "/")):
        (link := host / "validator" / name).symlink_to(target)
        assert f"a link that leaves its folder: validator/{name}" in refusal()
        link.unlink()
    for fault, cause in (
        ("tar() { command tar -cz validator; }", "link or file above"),
        ('tar() { command tar "$@" | head -c 100; }', "cut short"),
        ("ls() { yes; }", "too large"),
        ("ls() { yes >&2; }", "too large"),
    ):
        assert cause in refusal(FAULT=fault)
    for junk in (os.urandom(17 * MIB), bytes(17 * MIB)):
        (host / "validator/publications/junk").write_bytes(junk)
        assert "too large: over 16 MiB" in refusal()
    back_up(tmp_path, 0, FILES_MIB="18", **ONLY_A)


@pytest.mark.usefixtures("host")
def test_a_hung_host_does_not_stop_the_others(tmp_path: Path) -> None:
    impatient = '#!/bin/bash\n[[ ${*: -2:1} == hung ]] && set -- "${@/#10m/0.1}"\ncommand -p timeout "$@"\n'
    install(tmp_path / "timeout", impatient)
    back_up(tmp_path, 1, VALIDATORS="hung a", GATEWAYS="")
    assert (tmp_path / "saved/chain.tgz").exists()


def test_a_host_cannot_write_escape_codes_on_the_terminal(host: Path, tmp_path: Path) -> None:
    (host / "validator/node.key").unlink()
    (host / "validator/\x1b[8m.key").symlink_to("/etc/passwd")
    told = back_up(tmp_path, 1, **ONLY_A, SEND=r"printf '\033[2Jforged' >&2; false")
    assert ("leaves its folder" in told, "forged" in told, "\x1b" in told) == (True, True, False)


@pytest.mark.parametrize(
    ("name", "mtime"),
    [
        pytest.param("backups/latest/chain/" + "a" * 12_000_000 + "!", 0, id="megabytes long"),
        pytest.param("backups/latest/chain/" + "a" * 300, 0, id="too long to unpack"),
        pytest.param("validator/x backups/latest/chain/a", 1 << 60, id="tar prints no date"),
    ],
)
def test_no_foreign_name_slips_through(host: Path, tmp_path: Path, name: str, mtime: int) -> None:
    extra = tarfile.TarInfo(name)
    extra.type = tarfile.DIRTYPE
    extra.mtime = mtime
    offer_chain(host, 5, extra=extra)
    assert "break-in" in back_up(tmp_path, 0, VALIDATORS="a b", GATEWAYS="")
    assert [path.name for path in tmp_path.glob("saved/chains/*")] == ["b.tgz"]


@pytest.mark.parametrize(
    ("tool", "condition", "cause"),
    [
        ("grep", "$* == *-vP*", "cannot be checked"),
        ("head", "/proc/$$/fd/1 -ef .incoming/list", "cannot be passed on"),  # as on a full disk
        ("head", "$* == '-c 1'", "cannot be measured"),
        ("realpath", "$* == *link.key", "leaves its folder"),
        ("sort", "$1 == -sn", "NOT saved: chain"),
        ("tar", "/proc/$$/fd/0 -ef chains/a.tgz", "a.tgz cannot be read"),
    ],
)
def test_a_checks_error_is_no_pass(host: Path, tmp_path: Path, tool: str, condition: str, cause: str) -> None:
    (host / "validator/link.key").symlink_to("node.key")
    back_up(tmp_path, 0, **ONLY_A)
    failing = f'if [[ {condition} ]]; then command -p {tool} "$@" > /dev/null; exit 2; fi'
    install(tmp_path / tool, f'#!/bin/bash\n{failing}\ncommand -p {tool} "$@"\n')
    assert cause in back_up(tmp_path, 1, **ONLY_A)


def test_no_setuid_file_is_saved(host: Path, tmp_path: Path) -> None:
    (host / "validator/node.key").chmod(0o4755)
    extra = tarfile.TarInfo("backups/latest/chain/shell")
    extra.mode = 0o4755
    offer_chain(host, 5, extra=extra)
    assert back_up(tmp_path, 1, **ONLY_A).count("break-in") == 2


@pytest.mark.parametrize("mode", [0o4755, 0o2755])
def test_no_setuid_file_passes_as_a_folder(host: Path, tmp_path: Path, mode: int) -> None:
    extra = tarfile.TarInfo("backups/latest/chain/shell/")  # tar lists it as a folder, but unpacks it as a file
    extra.type = tarfile.GNUTYPE_SPARSE
    extra.mode = mode
    offer_chain(host, 5, extra=extra)
    assert "break-in" in back_up(tmp_path, 1, **ONLY_A)

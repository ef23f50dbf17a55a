"""Tests `psephos election mail` with a real network and a real mail server."""

import re
import secrets
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.smtp import AuthResult

from psephos.commands.election import mail as mailing
from psephos.commands.election import mailserver
from serving.disk.files import appending
from tests.support.cluster.mailbox import mailbox
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import Cluster
from tests.support.pages.election_pages import cast_by_http, rows_of

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]

ADDRESSES = [f"m{number}@example.org" for number in range(25)]
LINKS = Path("links.csv")


@pytest.fixture
def id_(running: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """An election in German, with its links and table in the current folder."""
    monkeypatch.chdir(tmp_path)
    return create_with_links(running)


def create_with_links(running: Cluster) -> str:
    made = str(secrets.randbelow(1 << 48))
    Path("texts.json").write_text('{"lang": "de-AT"}')
    Path("roll.csv").write_text("Name;EMail\n" + "".join(f"Zoë {at};{one}\n" for at, one in enumerate(ADDRESSES)))
    create = "--title Bäume --option ash --option elm --kind open --codes --closes 1h --texts texts.json"
    assert re.search(r"Its end: [\d-]+ [\d:]+ \S+", in_process(running, "election", "create", made, *create.split()))
    codes = f"--voters roll.csv --out {LINKS} --table table.csv --site {running.gateway_url}"
    assert "Read 25 voters" in in_process(running, "election", "codes", made, *codes.split())
    return made


def words(id_: str, url: str, file: Path | str = LINKS) -> list[str]:
    return ["election", "mail", id_, str(file), "--smtp", url, "--from", "The Club <club@example.org>", "--yes"]


def test_each_voter_gets_her_link_once_and_then_a_reminder(running: Cluster, id_: str) -> None:
    right, links = LINKS.read_text(), {row["email"]: row["link"] for row in rows_of(LINKS)}
    with mailbox() as box:
        mail = words(id_, box.url)
        assert "Subject: Bäume\n\nGuten Tag Zoë 0," in in_process(None, *mail, "--dry-run")
        assert "does not lead to election 1" in in_process(None, *words("1", box.url), code=1)
        with appending(Path(f"{LINKS}.sent")) as note:
            note(b"torn")
            assert "another command" in in_process(None, *mail, code=1)
        assert "add --yes" in in_process(None, *mail[:-1], code=1), "the links open only on this computer"
        assert not box.got
        LINKS.write_text(right.replace("m1@", "nobody@").replace("m2@", "thief@example.org m2@"))
        assert "23 sent, 2 refused" in in_process(None, *mail, code=1)
        LINKS.write_text(right)
        assert "2 sent, 0 refused, 23 sent before" in in_process(None, *mail)
        assert sorted((to, *re.findall(r"http\S+#\S+", text)) for to, text in box.got) == sorted(links.items())
        assert all(set(links[to].split("#")) < set(text.split()) for to, text in box.got), "address and code, apart"
        assert "Voting ends" not in box.got[0][1]

        box.got.clear()
        cast_by_http(links[ADDRESSES[0]], [["ash"]])
        in_process(running, "election", "codes", id_, "--table", "table.csv", "--revoke", "2")
        for _ in range(2):
            in_process(running, *words(id_, box.url, "table.csv"), "--remind")
        assert [to for to, _ in box.got] == ADDRESSES[2:]
        assert not any(link.partition("#")[2] in str(box.got) for link in links.values())


def test_the_only_column_of_addresses_is_used_and_named(running: Cluster, id_: str) -> None:
    def make_slips(name: str, voters: str) -> str:
        Path("list.csv").write_text(voters)
        options = f"--voters list.csv --out {name} --table table.csv --site {running.gateway_url}"
        return in_process(running, "election", "codes", id_, *options.split())

    lists = {"name": "ann@x.example\nbo@x.example", "email address": "Name,Email Address\nCy,cy@x.example"}
    with mailbox() as box:
        for column, voters in lists.items():
            file = f"links-{len(voters)}.csv"
            assert f"the column '{column}'" in make_slips(file, voters)
            printed = in_process(None, *words(id_, box.url, file))
            assert printed.index(f"the column '{column}'") < printed.index("Sending message 1")
        refusal = "not mailed: the columns 'home' and 'manager'"
        assert refusal in make_slips("two.csv", "Name,Home,Manager\nDi,di@x.example,boss@x.example")
        assert refusal in in_process(None, *words(id_, box.url, "two.csv"), code=1)
        Path("table.csv").write_text(Path("table.csv").read_text().replace(",email,", ",private,"))
        assert "not mailed" in in_process(running, *words(id_, box.url, "table.csv"), "--remind", code=1)
    assert [to for to, _ in box.got] == ["ann@x.example", "bo@x.example", "cy@x.example"]


def test_the_election_is_that_of_the_links_and_never_one_of_another_network(
    running: Cluster, id_: str, cluster: Cluster
) -> None:
    cluster.up()
    local = ("--title", "Local", "--option", "x", "--kind", "open", "--codes")
    in_process(cluster, "election", "create", id_, *local)
    if not Path("data").exists():
        Path("data").symlink_to(cluster.data_dir)
    lines = [line.rsplit(",", 2)[0] for line in LINKS.read_text().splitlines()]
    Path("from-the-page.csv").write_text("\n".join(lines))  # it names neither election nor network
    with mailbox() as box:
        for file, refusal in (
            (LINKS, "is for the network"),
            (Path("from-the-page.csv"), "another election or network"),
        ):
            mail = words(id_, box.url, file)
            shown = in_process(None, *mail, "--dry-run")
            assert "Subject: Bäume" in shown
            assert f"{running.gateway_url}, which opens only on this computer" in shown
            assert refusal in in_process(cluster, *mail, code=1)
            assert refusal in in_process(None, *mail, "--gateway", cluster.gateway_url, code=1)
        assert "another election or network" in in_process(None, *words(id_, box.url, "table.csv"), "--remind", code=1)
        assert not box.asked


def test_a_code_that_cannot_vote_is_left_out_and_named(running: Cluster, id_: str) -> None:
    in_process(running, "election", "codes", id_, "--table", "table.csv", "--revoke", "2", "--out", "again.csv")
    with mailbox() as box:
        assert "Zoë 1 has a void slip" in in_process(None, *words(id_, box.url))
        assert box.asked == ADDRESSES[:1] + ADDRESSES[2:]
        code = rows_of(LINKS)[3]["code"]
        LINKS.write_text(LINKS.read_text().replace(code, code[:-1]).replace("m5@", "m4@"))
        told = in_process(None, *words(id_, box.url), "--dry-run", code=1)
        assert "Zoë 3 <m3@example.org>: this slip is not on the roll" in told
        assert "m4@example.org gets 2 codes" in told


@pytest.mark.parametrize("reply", ["451 try again later", "421 too many messages"])
def test_what_the_server_puts_off_is_left_for_the_next_run_and_holds_up_nobody(id_: str, reply: str) -> None:
    with mailbox() as box:
        mail = words(id_, box.url)
        box.put_off = dict.fromkeys([ADDRESSES[1], *ADDRESSES[3:8]], reply)
        told = in_process(None, *mail, code=1)
        assert box.asked == ADDRESSES[:6]
        assert "2 sent, 0 refused, 0 sent before, 23 left for later" in told
        assert "Try later" in told
        assert "Correct the addresses" not in told
        in_process(None, *mail, code=1)
        assert {to for to, _ in box.got} == set(ADDRESSES) - set(box.put_off)
        box.put_off = dict.fromkeys(ADDRESSES[:7], reply)
        for _ in range(2):
            in_process(None, *mail, code=1)
        assert box.got[-1][0] == ADDRESSES[7]
        box.put_off = {}
        in_process(None, *mail)
    assert sorted(to for to, _ in box.got) == sorted(ADDRESSES)


@pytest.mark.parametrize("stage", ["MAIL", "RCPT", "DATA"])
def test_a_refusal_of_the_sender_stops_the_run_and_blames_no_address(id_: str, stage: str) -> None:
    replies = {
        "550 5.4.5 Daily user sending limit exceeded": 1,
        "554 5.7.1 Relay access denied": 3,
        "550 5.1.0 Sender address rejected: User unknown": 3,
        "550 Too many messages this hour": 3,
    }
    with mailbox() as box:
        for reply, attempts in replies.items():
            box.before_reply = partial(box.refusals.update, {stage: reply})
            box.refused_count = 0
            told = in_process(None, *words(id_, box.url), code=1)
            assert box.refused_count == attempts
            assert all(part in told for part in (reply, "1 sent, 0 refused", "Try later"))
            box.refusals.clear()
        box.before_reply = lambda: None
        in_process(None, *words(id_, box.url))
    assert sorted(to for to, _ in box.got) == sorted(ADDRESSES)


def test_nobody_is_reminded_whose_ballot_is_pending(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    cluster.up()
    id_ = create_with_links(cluster)
    first, second = (row["code"] for row in rows_of(LINKS)[:2])
    ballot = f"{cluster.gateway_url}/api/elections/{id_}/ballot"
    cluster.http.post(ballot, json={"code": first, "choice": 0}, headers={"Prefer": "wait=20"}).raise_for_status()
    for name in ("validator-2", "validator-3"):
        cluster.verb("kill", name)
    assert cluster.http.post(ballot, json={"code": second, "choice": 0}).json()["status"] == "pending"
    with mailbox() as box:
        remind = (*words(id_, box.url, "table.csv"), "--remind")
        monkeypatch.setattr(mailing, "PENDING_WAIT_S", 0.5)
        assert "ballots are still pending (1)" in in_process(cluster, *remind, code=1)
        assert not box.asked
        monkeypatch.setattr(mailing, "PENDING_WAIT_S", 120)
        with ThreadPoolExecutor(1) as thread:
            started = thread.submit(cluster.verb, "start", "validator-2")
            in_process(None, *remind, "--gateway", cluster.gateway_url)
            started.result()
    assert box.asked == ADDRESSES[2:]


def test_after_a_kill_only_one_message_goes_twice(id_: str) -> None:
    with mailbox() as box:
        with subprocess.Popen([sys.executable, "-m", "psephos", *words(id_, box.url)]) as process:
            box.before_reply = lambda: process.kill() if len(box.got) == 7 else None
        in_process(None, *words(id_, box.url))
    assert [to for to, _ in box.got] == ADDRESSES[:7] + ADDRESSES[6:]


@pytest.mark.filterwarnings("ignore:Session.login_data is deprecated")  # aiosmtpd warns of its own code
def test_codes_and_password_travel_only_to_a_checked_server(id_: str, monkeypatch: pytest.MonkeyPatch) -> None:
    request = "openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out chain.pem -subj /CN=test -addext"
    subprocess.run([*request.split(), "subjectAltName=DNS:localhost"], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("chain.pem", "key.pem")
    Path("password").write_text("right\n")
    monkeypatch.setenv("PSEPHOS_SMTP_PASSWORD", "wrong")
    monkeypatch.setattr(mailserver, "is_loopback", lambda _: False)

    def check(*given: Any) -> AuthResult:
        return AuthResult(success=tuple(given[-1]) == (b"ann@club", b"right"), handled=False)

    with mailbox() as box:
        assert "STARTTLS" in in_process(None, *words(id_, box.url), code=1)
    assert "hush" not in in_process(None, *words(id_, "smtps://ann:hush@localhost"), code=1)
    for scheme, setting in (("smtp", "tls_context"), ("smtps", "ssl_context")):
        with mailbox(authenticator=check, auth_require_tls=False, **{setting: context}) as box:
            mail = words(id_, f"{scheme}://ann%40club@localhost:{box.port}")
            monkeypatch.delenv("SSL_CERT_FILE", raising=False)
            assert "certificate" in in_process(None, *mail, code=1)
            monkeypatch.setenv("SSL_CERT_FILE", "chain.pem")
            assert "mismatch" in in_process(None, *words(id_, f"{scheme}://127.0.0.1:{box.port}"), code=1)
            assert "535" in in_process(None, *mail, code=1)
            assert not box.got
            in_process(None, *mail, "--password-file", "password")
            assert [to for to, _ in box.got] == ADDRESSES
        Path(f"{LINKS}.sent").unlink()

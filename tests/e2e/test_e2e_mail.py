"""Tests `psephos election mail` with a real network and a real mail server."""

import re
import secrets
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.smtp import AuthResult

from psephos.commands.election import mailserver
from serving.files import appending
from tests.support.election_pages import cast_by_http, rows_of
from tests.support.mailbox import mailbox
from tests.support.organiser import in_process
from tests.support.processes import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]

ADDRESSES = [f"m{number}@example.org" for number in range(25)]
LINKS = Path("links.csv")


@pytest.fixture
def id_(running: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """An election in German, with its links and table in the current folder."""
    monkeypatch.chdir(tmp_path)
    made = str(secrets.randbelow(1 << 48))
    Path("texts.json").write_text('{"lang": "de-AT"}')
    Path("roll.csv").write_text("Name;EMail\n" + "".join(f"Zoë {at};{one}\n" for at, one in enumerate(ADDRESSES)))
    create = "--title Bäume --option ash --option elm --kind open --codes --closes 1h --texts texts.json"
    assert re.search(r"Its end: [\d-]+ [\d:]+ \S+", in_process(running, "election", "create", made, *create.split()))
    codes = f"--voters roll.csv --out {LINKS} --table table.csv --site {running.gateway_url}"
    assert "Read 25 voters" in in_process(running, "election", "codes", made, *codes.split())
    return made


def words(id_: str, url: str, file: Path | str = LINKS) -> list[str]:
    return ["election", "mail", id_, str(file), "--smtp", url, "--from", "The Club <club@example.org>"]


def test_each_voter_gets_her_link_once_and_then_a_reminder(running: Cluster, id_: str) -> None:
    right, links = LINKS.read_text(), {row["email"]: row["link"] for row in rows_of(LINKS)}
    with mailbox() as box:
        mail = words(id_, box.url)
        assert "Subject: Bäume\n\nGuten Tag Zoë 0," in in_process(None, *mail, "--dry-run")
        assert "does not lead to election 1" in in_process(None, *words("1", box.url), code=1)
        with appending(Path(f"{LINKS}.sent")) as note:
            note(b"torn")
            assert "another command" in in_process(None, *mail, code=1)
        assert not box.got
        LINKS.write_text(right.replace("m1@", "nobody@").replace("m2@", "thief@example.org m2@"))
        assert "23 sent, 2 refused" in in_process(None, *mail, code=1)
        LINKS.write_text(right)
        assert "2 sent, 0 refused, 23 sent before" in in_process(None, *mail)
        assert sorted((to, *re.findall(r"http\S+", text)) for to, text in box.got) == sorted(links.items())
        assert "Voting ends" not in box.got[0][1]

        box.got.clear()
        cast_by_http(links[ADDRESSES[0]], [["ash"]])
        in_process(running, "election", "codes", id_, "--table", "table.csv", "--revoke", "2")
        for _ in range(2):
            in_process(running, *words(id_, box.url, "table.csv"), "--remind")
        assert [to for to, _ in box.got] == ADDRESSES[2:]
        assert not any(link.partition("#")[2] in str(box.got) for link in links.values())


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

"""The first elections of a network like that of "Going to production": no trustees, API keys, and a shared name."""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster
from tests.support.cluster.proxies import PASSWORD, USER, nginx_with_password
from tests.support.pages.browser import OpenPage
from tests.support.pages.election_pages import (
    COUNTED,
    confirm,
    downloaded,
    fill_question,
    links_of,
    page_of,
    rows_of,
    submit,
    unfold,
    vote,
)

pytestmark = pytest.mark.pages

OWN = "https://vote-1.example"
SHARED = "https://vote.example"


@pytest.fixture(scope="module")
def fresh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("fresh") / "data")
    cluster.environment = ENVIRONMENT | {"PSEPHOS_GATEWAY_PAGES__URL": OWN, "PSEPHOS_GATEWAY_PAGES__SHARED_URL": SHARED}
    in_process(None, "init", *cluster.up_arguments[1:], "--validators=1")
    for scope in ("vote", "organise"):
        key_file(cluster, scope).touch(0o600)
        key_file(cluster, scope).write_text(in_process(cluster, "api-key", "club", f"--scope={scope}").split()[0])
    try:
        cluster.up("--validators=1")
        yield cluster
    finally:
        cluster.destroy()


def key_file(cluster: Cluster, scope: str = "organise") -> Path:
    return cluster.data_dir.with_name(scope)


def count_of(cluster: Cluster) -> int:
    return int(cluster.http.get(f"{cluster.gateway_url}/api/elections").json()["total"])


def create_by_api(cluster: Cluster, id_: int, **fields: object) -> Any:
    body = {"election_id": id_, "title": "Trees", "options": ["ash", "elm"], "credentials": "codes", **fields}
    headers = {"X-API-Key": key_file(cluster).read_text(), "Prefer": "wait=20"}
    body["closes_at"] = int(time.time()) + 3600
    return (
        cluster.http.post(f"{cluster.gateway_url}/api/elections", json=body, headers=headers).raise_for_status().json()
    )


def add_voter(cluster: Cluster, open_page: OpenPage, id_: int) -> Page:
    page = open_page(f"{cluster.gateway_url}/elections/{id_}/manage")
    page.evaluate("key => sessionStorage.setItem('psephos-api-key', key)", key_file(cluster).read_text())
    confirm(page, "Add a voter")
    return page


def test_without_trustees_only_the_api_creates_a_secret_election(fresh: Cluster, open_page: OpenPage) -> None:
    before = count_of(fresh)
    form = open_page(f"{fresh.gateway_url}/elections/new")
    expect(form.get_by_text("This network has no trustees")).to_be_visible()
    fill_question(form, "Which?", ["ash", "elm"])
    form.get_by_role("button", name="Review").click()
    expect(form.get_by_role("button", name="Create the election")).to_be_hidden()
    expect(form.get_by_label("Secret", exact=True)).to_be_checked()
    words = f"election create 100 --title T --option a --option b --closes 1h --api-key-file {key_file(fresh)}"
    assert "has no trustees" in in_process(fresh, *words.split(), code=1)
    assert count_of(fresh) == before
    assert "has no trustees" in create_by_api(fresh, 100, kinds="secret")["warning"]
    expect(add_voter(fresh, open_page, 100).locator(".slip")).to_contain_text("Nobody can vote yet")


def test_the_form_creates_nothing_with_a_key_that_cannot_list_voters(fresh: Cluster, open_page: OpenPage) -> None:
    before = count_of(fresh)
    form = open_page(f"{fresh.gateway_url}/elections/new")
    submit(form, "Which?", ["ash", "elm"], 1, secret=False)
    form.get_by_label("API key").fill(key_file(fresh, "vote").read_text())
    form.get_by_role("button", name="Create the election").click()
    expect(form.get_by_text("lacks the scope")).to_be_visible()
    assert count_of(fresh) == before

    form.route("**/roll", lambda route: route.fulfill(status=409, json={"detail": "Refused."}), times=1)
    form.get_by_label("API key").fill(key_file(fresh).read_text())
    form.get_by_role("button", name="Create the election").click()
    expect(form.get_by_text("is created, but has no slips yet")).to_be_visible()
    form.get_by_role("button", name="Create the slips").click()
    assert links_of(form, 1)[0].startswith(f"{SHARED}/v/")
    assert count_of(fresh) == before + 1


def test_organiser_and_voter_pass_a_proxy_that_asks_for_a_password(
    fresh: Cluster, open_page: OpenPage, tmp_path: Path
) -> None:
    with nginx_with_password(fresh.gateway_url, tmp_path) as site:
        form = open_page(f"{site}/elections/new", http_credentials={"username": USER, "password": PASSWORD})
        statuses: set[int] = set()
        form.on("response", lambda response: statuses.add(response.status))
        unfold(form)
        form.get_by_label("Names, one on each line").fill("Name,Votes,Email Address\nAnn,2,ann@x.example\nBo,1,")
        expect(form.locator("#understood")).to_contain_text("the column 'email address'")
        submit(form, "Which?", ["ash", "elm"], 2, secret=False)
        form.get_by_label("API key").fill(key_file(fresh).read_text())
        form.get_by_role("button", name="Create the election").click()
        link = links_of(form, 2)[0].replace(SHARED, site)
        expect(form.locator("#done")).to_contain_text("No mail can go to 1 voter")

        form.goto(page_of(link, "/manage"))
        expect(form.locator("#compared")).to_contain_text("the result alone can reveal")
        form.get_by_role("button", name="Add a voter").click()
        form.get_by_label("Email (column “email address”)").fill("cy@x.example")
        form.get_by_role("button", name="Yes, ").click()
        assert rows_of(downloaded(form, "Save the links"))[0]["email address"] == "cy@x.example"

        form.goto(link)
        vote(form, "elm")
        expect(form.get_by_text(COUNTED)).to_be_visible()
        form.goto("about:blank")  # before the proxy ends
    assert 401 not in statuses, "the browser would ask for the password again"


def test_an_election_that_not_all_gateways_serve_keeps_the_own_url(
    fresh: Cluster, open_page: OpenPage, tmp_path: Path
) -> None:
    own_account = create_by_api(fresh, 201, kinds="open", voter_key="random")["creator"]
    create_by_api(fresh, 202, kinds="open", registrars=[own_account])
    create_by_api(fresh, 203, kinds="open", registrars=["0x" + "11" * 20])
    words = f"election codes 201 --count 1 --out {tmp_path}/out.csv --site {SHARED} --api-key-file {key_file(fresh)}"
    refused = fresh.psephos(*words.split(), "--data-dir", str(fresh.data_dir), check=False)
    assert f"Let them lead to {OWN}" in refused.stderr
    for id_ in (201, 202):
        assert links_of(add_voter(fresh, open_page, id_), 1)[0].startswith(f"{OWN}/v/")
    expect(add_voter(fresh, open_page, 203).get_by_text("This gateway cannot take")).to_be_visible()
    assert SHARED not in fresh.http.get(f"{fresh.gateway_url}/docs").text

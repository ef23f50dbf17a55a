"""`psephos election list`, `show`, `results`, `close`, `cancel` and `extend`: each is one call of a gateway's API."""

import argparse
import asyncio
import json
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from chain.election.result import METHODS
from light.checking.completeness import TIMEOUT_REASON, TIMEOUT_WARNING
from psephos.commands.election.codes import proven_roll, read_election_id, require_equal
from psephos.commands.election.times import WHEN, date_text, parse_time
from psephos.commands.election.votertable import read_table
from psephos.commands.election.working import rows_beside_options, rule_lines, seat_lines, working_lines
from psephos.helpers.follow import add_source_options
from psephos.helpers.gatewayclient import GatewayClient, GatewayError, add_gateway_options, find_gateway
from psephos.helpers.options import add_data_dir
from psephos.helpers.output import add_json
from serving.text.plural import counted

Response = dict[str, Any]

SUMMARIES = {
    "list": "list all elections",
    "show": "show an election's questions, rules, state and roll",
    "results": "show an election's result: turnout, quorum, winners, ties and motions",
    "close": "end the voting now",
    "cancel": "cancel an election, while nobody can know its result",
    "extend": "move the end of an election later",
}
PAGE = 100
_READERS = {"open": "everybody", "both": "everybody, unless it is sealed", "sealed": "whoever can unseal it"}


def add_options(parser: argparse.ArgumentParser, action: str) -> None:
    """Add the options of one of the actions in SUMMARIES."""
    if action != "list":
        parser.add_argument("election", metavar="ID", help="the election's number")
    if action == "extend":
        parser.add_argument("--closes", required=True, metavar="WHEN", help=f"the new end: {WHEN}")
    if action == "results":
        parser.add_argument(
            "--table",
            type=Path,
            metavar="F",
            help="compare the proven roll with your table; exit with 1 if they differ",
        )
    add_json(parser)
    add_gateway_options(parser)
    (add_source_options if action == "results" else add_data_dir)(parser)


def run(options: argparse.Namespace) -> int:
    """Ask the gateway, and print its response."""
    with closing(find_gateway(options)) as gateway:
        response, describe = _ask(gateway, options)
    print(*([json.dumps(response)] if options.json else describe(response)), sep="\n")
    if options.action == "results" and options.table is not None:
        asyncio.run(_compare(options))
    return 0


def _ask(gateway: GatewayClient, options: argparse.Namespace) -> tuple[Response, Callable[[Response], Iterable[str]]]:
    """Returns the response, and the function that turns it into lines."""
    if options.action == "list":
        pages = [gateway.get(f"/api/elections?limit={PAGE}")]
        while cursor := pages[-1]["next_cursor"]:
            pages.append(gateway.get(f"/api/elections?limit={PAGE}&cursor={cursor}"))
        return {"elections": [one for page in pages for one in page["elections"]], "total": pages[-1]["total"]}, _list
    id_ = read_election_id(options.election)
    path = f"/api/elections/{id_}"
    if options.action == "show":
        return gateway.get(path), _show
    if options.action == "results":
        election = gateway.get(path)
        if election["kinds"] == "secret":
            with suppress(GatewayError):  # a gateway without pages tells only how many they are
                election["trustee_names"] = gateway.get(f"/api/trustees?election_id={id_}")["names"]
        return gateway.get(f"/api/votes/results?election_id={id_}"), lambda result: _sheet(election, result)
    body = {"closes_at": parse_time("--closes", options.closes, time.time())} if options.action == "extend" else {}
    return gateway.post(f"{path}/{options.action}", body), _changed


async def _compare(options: argparse.Namespace) -> None:
    table = read_table(options.table)
    async with proven_roll(options, read_election_id(options.election)) as roll:
        require_equal(table, roll.weights, options.table)
    if not options.json:
        print(f"✓ the roll equals {options.table}")


# --- responses as lines --------------------------------------------------------------------------------------------


def _list(response: Response) -> Iterator[str]:
    rows = [
        (str(one["election_id"]), one["state"], one["kinds"], date_text(one["closes_at"]))
        for one in response["elections"]
    ]
    rows.insert(0, ("ID", "STATE", "KIND", "END"))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row, title in zip(rows, ["TITLE", *(one["title"] for one in response["elections"])], strict=True):
        yield "  ".join([*map(str.ljust, row, widths), title])


def _changed(election: Response) -> Iterator[str]:
    yield f"✓ election {election['election_id']} is {election['state']}. Its end: {date_text(election['closes_at'])}"
    if election["state"] == "delivering":
        yield "  Voting has ended. The result is final once the gateways have delivered the ballots that they accepted."


def _heading(election: Response) -> Iterator[str]:
    yield f"Election {election['election_id']}: {election['title']}"
    yield f"State        {election['state']}"
    if election["opens_at"]:
        yield f"Opening      {date_text(election['opens_at'])}"
    yield f"End          {date_text(election['closes_at'])}"
    if election["closed_by_hand"] or election["extensions"]:
        how = "closed by hand" if election["closed_by_hand"] else "moved later"
        yield f"Planned end  {date_text(json.loads(election['definition'])['closes_at'])}, but {how}"
    if election["delivered_after_end"]:
        yield f"Delivered    {election['delivered_after_end']:,} of the ballots after the end"
    yield f"Fingerprint  {election['fingerprint'] or 'none yet: the trustees are making their key'}"
    if roll := election["roll"]:
        voters = counted(roll["voters"], "voter")
        yield f"Roll         {voters} with the weight {roll['weight']:,}{', frozen' * roll['frozen']}"


def _show(election: Response) -> Iterator[str]:
    yield from _heading(election)
    readers = _READERS.get(election["kinds"]) or "{trustees_needed} of {trustees} trustees together".format(**election)
    yield f"Ballots      {election['kinds']}; a voter's {'last' if election['revote'] else 'first'} one counts"
    yield f"Readable by  {readers}"
    yield f"Voters       {'have codes' if election['credentials'] == 'codes' else 'are named by a backend'}"
    yield f"Quorum       {election['quorum'] or 'none'}"
    yield from election["description"].splitlines()
    for number, question in enumerate(election["questions"], 1):
        least = question["min"]
        most = question["max"]
        majority = question["majority"]
        rule = f"choose {least if least == most else f'{least} to {most}'}{' or leave blank' * question['blank']}"
        if "method" in question:
            rule = (
                f"{'rank' if question['type'] == 'rank' else f'score 0 to {most}'}, {METHODS[question['method']].title}"
            )
            rule += f", options without a rank: {question['unranked']}" if "unranked" in question else ""
        goal = f"the first option needs a {majority} majority" if majority else f"seats: {question['seats']}"
        if "majority_to_win" in question:
            goal += f"; a winner needs a {question['majority_to_win']} majority"
        if "none_of_the_above" in question:
            goal += f"; a winner must beat {question['options'][question['none_of_the_above']]['name']}"
        yield ""
        yield f"{number}. {question['title']} ({rule}; {goal})"
        yield from (f"   {line}" for line in question["description"].splitlines())
        for option in question["options"]:
            ratio = f" (needs {option['ratio']})" if "ratio" in option else ""
            yield f"   - {option['name']}{ratio}: {option['description']}".removesuffix(": ")


def _sheet(election: Response, result: Response) -> Iterator[str]:
    yield from _heading(election | {"state": result["state"]})
    if election["kinds"] == "secret":
        names = ", ".join(election.get("trustee_names", ())) or election["trustees"]
        yield f"Trustees     {election['trustees_needed']} of {names}"
    yield f"Voted        {counted(result['total'], 'voter')} with the weight {result['total_weight']:,}"
    if result["quorum_met"] is not None:
        yield f"Quorum       {election['quorum']} of the roll's weight: {'met' if result['quorum_met'] else 'NOT met'}"
    if election["roll"]:
        yield f"Changes      {result['roll_changes']:,} to the roll after the opening"
    yield from _delivery(result)
    if result["stale"]:
        yield "STALE: this gateway may lack the newest ballots. Ask again later, or name another with --gateway."
    if result["state"] == "cancelled":
        yield "The election was cancelled, so it has no result."
    elif result.get("counted") is False:
        yield result.get("reason") or "The trustees have not counted the ballots yet."
        for address in result["waiting_for"]:
            yield f"Waiting for  trustee {address}: run `psephos trustee status` on its computer"
    else:
        if result["preliminary"]:
            yield "PRELIMINARY: more ballots may come."
        for number, (asked, question) in enumerate(zip(election["questions"], result["questions"], strict=True), 1):
            yield ""
            yield f"{number}. {question['title']}"
            has_sealed = election["kinds"] != "secret" and result["sealed_count"] > 0
            beside = rows_beside_options(asked, question, result["total_weight"], has_sealed=has_sealed)
            lines = (*_counts(question, beside, lacks_quorum=result["quorum_met"] is False), *rule_lines(asked))
            yield from (f"   {line}" for line in lines)
            if result["delivery"] == "timed-out":
                yield f"   {TIMEOUT_WARNING}"
    if result.get("disputed"):
        yield "DISPUTED: the trustees' proofs fail the gateway's check. Run `psephos election verify` on the record."
    elif not result["verified"] and result.get("counted") is not False:
        yield "The gateway could not verify these numbers at the newest block: ask again later."


def _delivery(result: Response) -> Iterator[str]:
    """A warning if votes may be missing. It stays if the gateways that it would name have been voted out."""
    if result["delivery"] == "timed-out":
        yield TIMEOUT_WARNING
        yield TIMEOUT_REASON
        yield from (f"No word from gateway {address}" for address in result["undelivered_gateways"] or ())


def _counts(question: Response, beside: dict[str, int], *, lacks_quorum: bool) -> Iterator[str]:
    """The counts of a question and its outcome. `beside` has the rows below those of the options."""
    if question["blank_count"] is None:
        yield "Not counted: the gateway cannot read the ballots now."
        return
    marks = dict.fromkeys(question["winners"], "ahead, without a quorum" if lacks_quorum else "winner")
    marks |= dict.fromkeys(question["tied"], "TIED")
    width = max(map(len, [*beside, *(option["name"] for option in question["results"])]))
    for option in question["results"]:
        numbers = f"{option['count']:>14,}  {option['percentage']:6.2f} %"
        yield f"{option['name']:<{width}}{numbers}  {marks.get(option['name'], '')}".rstrip()
    for label, weight in beside.items():
        yield f"{label:<{width}}{weight:>14,}"
    yield from working_lines(question, lacks_quorum=lacks_quorum)
    if question["passed"] is not None:
        yield f"The motion {'is passed' if question['passed'] else 'is NOT passed'}"
    elif lacks_quorum:
        yield "Without the quorum, no seat is filled."
    else:
        yield from seat_lines(question)
        if question["tied"]:
            yield f"A tie for the remaining seats: {', '.join(question['tied'])}"

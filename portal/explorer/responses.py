"""The types of the responses about the network and its blocks. `gateway.messages.responses` has the others."""

from typing import Annotated, Literal, NotRequired

from pydantic import Field

from gateway.config import StartedBy
from gateway.messages.responses import ADDRESS, BlockHash, CauseOfWaiting, Hash, Height, Level, Response

Address = Annotated[str, Field(pattern="^0x[0-9a-f]{40}$", examples=[ADDRESS])]
Wei = Annotated[str, Field(pattern="^[0-9]+$", description="in wei, as decimal digits", examples=["0"])]
Seconds = Annotated[int, Field(description="seconds since 1970", examples=[1_796_000_000])]


class NetworkValidator(Response):
    """One validator as this gateway sees it."""

    name: Annotated[
        str | None, Field(description="null if not in this gateway's configuration", examples=["validator-1"])
    ]
    address: Annotated[str | None, Field(description="null until the validator has answered once", examples=[ADDRESS])]
    decides: Annotated[bool, Field(description="whether the validator may vote on the next block", examples=[True])]
    status: Annotated[Literal["healthy", "degraded", "unreachable", "unknown"], Field(examples=["healthy"])]
    why: Annotated[
        str | None, Field(description="why a reachable validator is not taking part in consensus", examples=[None])
    ]
    silent_since: Annotated[
        int | None,
        Field(
            description="Unix time of the validator's last response; null if it is reachable or has never answered",
            examples=[None],
        ),
    ]


class ForDevelopers(Response):
    """The texts that the front page of a development network offers to copy."""

    rpc_url: Annotated[str, Field(description="a validator's JSON-RPC", examples=["http://127.0.0.1:8001"])]
    kill_command: Annotated[
        str | None, Field(description="null if the gateway knows none", examples=["psephos kill validator-2"])
    ]


class ShownRecovery(Response):
    """A recovery point: a block above `height` whose timestamp is before `timestamp` is not final."""

    height: Height
    timestamp: Seconds


class NetworkResponse(Response):
    """The state of the network."""

    chain_id: Annotated[int, Field(examples=[7770])]
    genesis_hash: BlockHash
    recoveries: list[ShownRecovery]
    level: Level
    meaning: Annotated[str, Field(examples=["all validators"])]
    cause: CauseOfWaiting
    delays: Annotated[list[str], Field(description="what is late or slow, each with its figure", examples=[[]])]
    history: Annotated[
        Literal["forked", "ahead"] | None,
        Field(description="set if the validators lack blocks that this gateway has verified", examples=[None]),
    ]
    height: Height
    time: Seconds
    waiting: Annotated[int, Field(description="number of records in this gateway that are not final yet", examples=[0])]
    quorum: Annotated[int, Field(description="number of validators that must agree on a block", examples=[2])]
    deciding: Annotated[int, Field(description="number of validators that may vote on the next block", examples=[3])]
    started_by: Annotated[
        StartedBy, Field(description="what runs the processes, by the gateway's setting", examples=["up"])
    ]
    pages_url: NotRequired[
        Annotated[
            str | None,
            Field(
                description="public address of the web pages, if any; the shared one if gateways share one",
                examples=[None],
            ),
        ]
    ]
    may_organise: NotRequired[Annotated[bool, Field(description="whether the caller has the scope `organise`")]]
    closed_downloads: NotRequired[
        Annotated[
            list[str],
            Field(
                description="which of an election's `archive`, `ballots` and `record` need an API key", examples=[[]]
            ),
        ]
    ]
    demo: NotRequired[
        Annotated[
            bool,
            Field(
                description="whether this is a development network on which the caller may also create elections and "
                "list voters, so that the front page can offer a demonstration",
                examples=[False],
            ),
        ]
    ]
    developers: NotRequired[Annotated[ForDevelopers, Field(description="only if `demo` is true")]]
    validators: list[NetworkValidator]


class BlockSeals(Response):
    """The contents of a final block's header and certificate."""

    height: Height
    hash: BlockHash
    time: Seconds
    empty: Annotated[bool, Field(description="whether the block has no transactions", examples=[False])]
    round: Annotated[int, Field(description="the consensus round; above 0 if a proposer missed its turn", examples=[0])]
    turn: Annotated[Address, Field(description="the validator that was scheduled to propose in round 0")]
    proposer: Annotated[Address, Field(description="the validator that proposed the block")]
    sealed: Annotated[
        list[Address],
        Field(description="validators whose seals are in the certificate; a quorum is enough", examples=[[ADDRESS]]),
    ]


class BlockLine(BlockSeals):
    """A final block and what it holds."""

    transactions: Annotated[int, Field(examples=[1])]
    says: Annotated[list[str], Field(description="summary of the contents", examples=[["12 ballots in “Board 2027”"]])]
    only_ceremony: Annotated[
        bool,
        Field(description="whether it holds steps of the trustees' key ceremony, and nothing else", examples=[False]),
    ]


class BlockPage(Response):
    """Final blocks, newest first."""

    blocks: list[BlockLine]
    next_before: Annotated[
        int | None,
        Field(description="pass this as `before` to get the next page; null on the last page", examples=[1183]),
    ]
    height: Height


class ShownEvent(Response):
    """An event. Only built-in contracts have a known ABI; for others, the arguments are `topic0` … and `data`."""

    address: Annotated[Address, Field(description="the contract that emitted the event")]
    event: Annotated[str | None, Field(description="null if the contract is not built in", examples=["BallotsCast"])]
    arguments: Annotated[dict[str, str], Field(examples=[{"election": "1", "firstIndex": "340", "count": "12"}])]


class BlockTransaction(Response):
    """A transaction of a final block."""

    hash: Hash
    index: Annotated[int, Field(description="the transaction's position in the block, from 0", examples=[0])]
    sender: Address
    to: Annotated[str | None, Field(description="null if the transaction creates a contract", examples=[ADDRESS])]
    contract: Annotated[
        str | None, Field(description="the called contract's name, if it is built in", examples=["Elections"])
    ]
    succeeded: Annotated[bool, Field(examples=[True])]
    says: Annotated[str, Field(description="what the transaction did", examples=["12 ballots in “Board 2027”"])]
    gas_used: Annotated[int, Field(examples=[212_345])]
    bytes: Annotated[int, Field(examples=[1_412])]
    events: Annotated[
        list[ShownEvent],
        Field(description="the first 100 events; a block lists only those of built-in contracts"),
    ]


class ShownBlock(BlockSeals):
    """A final block. It includes the RLP header and the certificate's seals, so that clients can verify it."""

    parent_hash: BlockHash
    state_root: BlockHash
    gas_used: Annotated[int, Field(examples=[212_345])]
    bytes: Annotated[int, Field(description="size of the block's transactions", examples=[1_412])]
    header: Annotated[str, Field(examples=["0xf90214a0"])]
    seals: Annotated[list[str], Field(examples=[["0x5c1f"]])]
    transactions: Annotated[int, Field(examples=[1])]
    contents: list[BlockTransaction]
    next_first: Annotated[
        int | None,
        Field(description="pass this as `first` to get the next page; null on the last page", examples=[None]),
    ]


class ShownCall(Response):
    """The input of a call of a built-in contract, decoded by the contract's ABI. Long values are cut."""

    function: Annotated[str, Field(examples=["castBatch"])]
    arguments: Annotated[
        dict[str, str] | None,
        Field(
            description="null if they are malformed, or the caller may not read logs' leaves",
            examples=[{"election": "1", "ballots": "0x5c1f"}],
        ),
    ]


class ShownBallot(Response):
    """A ballot in a transaction."""

    kind: Annotated[str, Field(description="`open`, `sealed`, `secret` or `unknown`", examples=["open"])]
    outcome: Annotated[
        str,
        Field(
            description="`accepted`, or why not, like `not_on_roll`; `reverted` if the whole transaction failed",
            examples=["accepted"],
        ),
    ]
    says: Annotated[str, Field(description="the outcome in words", examples=["accepted"])]
    index: Annotated[
        int | None, Field(description="its position in the election's log, from 0; null if not added", examples=[340])
    ]
    choices: Annotated[
        list[str] | None,
        Field(
            description="the answer to each question in words, cut if it is long; null unless the ballot is open and "
            "well-formed, and the caller may read logs' leaves",
            examples=[["Ada, Grace"]],
        ),
    ]


class ShownTransaction(BlockTransaction):
    """A transaction, its bytes and its block."""

    nonce: Annotated[int, Field(examples=[7])]
    value: Wei
    input: Annotated[
        str | None,
        Field(
            description="the calldata in hex, cut after 64 KiB; null if the caller may not read logs' leaves",
            examples=["0x1f0c"],
        ),
    ]
    input_bytes: Annotated[int, Field(description="the length of the whole calldata", examples=[1_300])]
    call: Annotated[ShownCall | None, Field(description="null unless a function of a built-in contract was called")]
    event_count: Annotated[int, Field(examples=[1])]
    ballots: Annotated[list[ShownBallot], Field(description="up to 100 of its ballots, from position `first`")]
    ballot_count: Annotated[int, Field(description="the number of all its ballots", examples=[12])]
    created_contract: Annotated[
        str | None, Field(description="the address of the contract that the transaction deployed", examples=[None])
    ]
    revert_reason: Annotated[
        str | None,
        Field(
            description="why the transaction failed, as most validators report it: no hash proves this. Without "
            "details if the caller may not read logs' leaves; null if the transaction succeeded",
            examples=[None],
        ),
    ]
    raw: Annotated[
        str | None,
        Field(
            description="the transaction in hex; null if it exceeds 64 KiB, or the caller may not read logs' leaves",
            examples=["0x02f8"],
        ),
    ]
    block: BlockSeals


Role = Annotated[
    Literal["validator", "gateway", "trustee", "client"],
    # Without these names, a client that is generated for Go would have a constant and a type `Client`.
    Field(json_schema_extra={"x-enum-varnames": ["RoleValidator", "RoleGateway", "RoleTrustee", "RoleClient"]}),
]


class ShownAddress(Response):
    """An account, proven against the state of one final block. An unused address has no balance, nonce or code."""

    address: Address
    height: Height
    name: Annotated[
        str | None, Field(description="a validator's name in this gateway's configuration", examples=["validator-1"])
    ]
    balance: Wei
    nonce: Annotated[int, Field(description="for an account with a key: its number of transactions", examples=[7])]
    roles: Annotated[
        list[Role],
        Field(description="`trustee`: of the key in force, or of the one being made", examples=[["validator"]]),
    ]
    contract: Annotated[str | None, Field(description="the contract's name, if it is built in", examples=[None])]
    functions: Annotated[list[str], Field(description="of a built-in contract, with their inputs", examples=[[]])]
    code: Annotated[str, Field(description="in hex; a built-in contract has only a placeholder", examples=["0x"])]


HitKind = Literal["address", "block", "transaction", "batch", "election", "ballot"]


class Hit(Response):
    """A search result, with the path of the page that shows it."""

    kind: Annotated[HitKind, Field(examples=["block"])]
    path: Annotated[str, Field(examples=["/blocks/1207"])]
    text: Annotated[str, Field(examples=["Block 1207"])]


class SearchResult(Response):
    """The results of a search. The list is empty if nothing matches."""

    found: list[Hit]
    note: NotRequired[Annotated[str, Field(description="if a hash is not found: how to find a Merkle root")]]


class Sample(Response):
    """The figures of a gateway's own records since the previous sample, which is usually a second old."""

    time: Annotated[float, Field(description="seconds since 1970", examples=[1_796_000_000.5])]
    final_per_s: Annotated[float, Field(description="records that became final, per second", examples=[40.0])]
    waiting: Annotated[int, Field(description="records that are not final yet", examples=[2])]
    until_final_ms: Annotated[
        int | None,
        Field(
            description="the mean time from acceptance to finality, where all records of a transaction count as its "
            "oldest; null if none became final",
            examples=[35],
        ),
    ]
    round_changes: Annotated[int, Field(description="failed rounds of the newly verified blocks", examples=[0])]
    away: Annotated[
        list[str],
        Field(description="names of the validators that do not answer, or cannot take part", examples=[[]]),
    ]


class LastProbe(Response):
    """A validator's last response to a probe of this gateway. Nothing proves it."""

    name: Annotated[str, Field(examples=["validator-1"])]
    height: Annotated[int | None, Field(description="null if it has never answered", examples=[1207])]
    peers: Annotated[
        int | None, Field(description="the nodes that it is connected to; null while it does not answer", examples=[2])
    ]
    heard_at: Annotated[
        int | None, Field(description="seconds since 1970; null if it has never answered", examples=[1_796_000_000])
    ]


class DashboardUpdate(Response):
    """The new samples, oldest first, and the validators at the time of the newest."""

    samples: list[Sample]
    validators: list[LastProbe]


class LiveMessage(Response):
    """A WebSocket message with the changes in the network since the previous message. It is empty if there are none."""

    network: NotRequired[NetworkResponse | None]
    blocks: NotRequired[list[BlockSeals] | None]
    dashboard: NotRequired[DashboardUpdate | None]


class SvgElement(Response):
    """An element of a diagram."""

    tag: Annotated[str, Field(examples=["text"])]
    attributes: Annotated[dict[str, str], Field(examples=[{"x": "110", "y": "16"}])]
    text: Annotated[str, Field(description="the content of a `text`, else a tooltip", examples=["round 0 decides"])]


class ShownTrace(Response):
    """One height of consensus, according to the validators."""

    height: Height
    says: Annotated[list[str], Field(examples=[["Round 0: validator-2 proposed a block at 0 ms."]])]
    note: Annotated[str, Field(examples=["A trace is each validator's own word, by its own clock."])]
    diagram: Annotated[
        list[SvgElement], Field(description="the `svg` element, then its children; empty if nobody has a trace")
    ]

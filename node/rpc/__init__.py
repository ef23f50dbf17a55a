"""A node's JSON-RPC 2.0 interface over HTTP and WebSocket: Ethereum's methods, and the `poa_` methods of this chain.

The node creates one `server.RpcServer` and passes itself as a `NodePort`, which is all that this package knows
of it. The server runs a public listener and, if configured, one for operators, which demands a token.

A request passes through these modules:

    listener, websocket     accept it, after checking its host, origin and token; `fast_calls` is the short way
    jsonrpc, dispatch       parse the message, find each method, and turn exceptions into errors with geth's codes
    definitions             check and parse the parameters
    methods/                compute the result, in a file for each namespace or part of one

Begin reading at `api.py`, which lists the groups and decides which listener serves which method, and then at
`methods/eth_state.py` as an example of a group.

To add a method, write it in a group with the decorator `definitions.rpc`. That one declaration gives the parsing, the
response of `rpc.discover` and the entry in docs/reference/json-rpc.md. If the method has a required parameter, also add
an example call to `scripts/reference/rpc_examples.py`: the page shows it, and a test checks its result's schema. Then
run `make reference`, which writes the page.
A parameter that a method cannot honour is refused by name, never ignored.

Methods run on the event loop that consensus needs too, and any untrusted client may call them. So every list has a
limit (`limits`), long reads take turns (`pacing.Turns`), and work that cannot pause runs in a thread within a share
of the processor (`Blocks.read_in_thread` and `run_code`). While ballots wait, all untrusted clients share one budget
(`anonymous_budget`). A method that keeps much data across an `await` must count it (`working_memory.hold`).

`snapshot` serves a backup, and `statuspage` a browser. `stepping` measures how long a call computes.
"""

"""Decodes JSON-RPC 2.0 requests, and encodes results and errors (jsonrpc.org/specification)."""

from dataclasses import dataclass
from typing import Any, NamedTuple, TypeAlias

import orjson

from serving.text.bounded_json import BadDocument, NotJson, TooDeep, parse_json

PARSE_ERROR = -32700
INVALID_REQUEST = -32600
METHOD_NOT_FOUND = -32601
INVALID_PARAMS = -32602
INTERNAL_ERROR = -32603
SERVER_ERROR = -32000  # geth's code for most requests that the chain's rules reject
TIMED_OUT = -32002
RESPONSE_TOO_LARGE = -32003
LIMIT_EXCEEDED = -32005  # EIP-1474
REVERTED = 3  # geth's code for a contract call that reverted; `data` is the ABI-encoded error

VALUES_MAX = 200_000  # enough for a full batch with 100 values in each request

Id: TypeAlias = str | int | float | None
Params: TypeAlias = list[Any] | dict[str, Any]


class RpcError(Exception):
    """A JSON-RPC error, with its `code`, `message` and optional `data`."""

    def __init__(self, code: int, message: str, data: object = None) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.data = data


def invalid_params(message: str) -> RpcError:
    """The error for malformed parameters. `message` names the parameter and what was expected."""
    return RpcError(INVALID_PARAMS, message)


def setting(*names: str) -> str:
    """The end of a message about a limit, which names the settings of `Limits` that change it."""
    return f" (see {' and '.join(names)} in [rpc.limits])"


def response_too_large(bytes_max: int) -> RpcError:
    """The error for a result that needs more than the `bytes_max` bytes which are left of its response."""
    text = f"response too large: only {bytes_max} bytes are available for it"
    return RpcError(RESPONSE_TOO_LARGE, text + setting("response_bytes_max"))


class Request(NamedTuple):
    """A well-formed request. A notification is executed but never answered, even if it fails."""

    method: str
    params: Params
    id: Id
    is_notification: bool = False


@dataclass(frozen=True, slots=True)
class Invalid:
    """An invalid message, or an invalid item of a batch. The response to it carries `error`."""

    error: RpcError
    id: Id = None


class RpcMessage(NamedTuple):
    """The content of one HTTP body or WebSocket message. The response to a batch is a list, even if it has one item."""

    items: tuple[Request | Invalid, ...]
    is_batch: bool


def read(body: bytes, *, batch_items_max: int, depth_max: int, values_max: int = VALUES_MAX) -> RpcMessage:
    """Parse one message. If that fails, the result is a single `Invalid`, as the specification demands."""
    try:
        document = parse_json(body, values_max, depth_max)
    except NotJson as error:
        return refused(PARSE_ERROR, f"parse error: {error}")
    except TooDeep as error:
        return refused(INVALID_REQUEST, str(error) + setting("json_depth_max"))
    except BadDocument as error:
        return refused(INVALID_REQUEST, str(error))
    if not isinstance(document, list):
        return RpcMessage((_read_request(document),), is_batch=False)
    if not document:
        return refused(INVALID_REQUEST, "empty batch")
    if len(document) > batch_items_max:
        text = f"batch too large: {len(document)} requests; the limit is {batch_items_max}"
        return refused(INVALID_REQUEST, text + setting("batch_items_max"))
    return RpcMessage(tuple(map(_read_request, document)), is_batch=True)


def refused(code: int, message: str) -> RpcMessage:
    """A message that is refused as a whole."""
    return RpcMessage((Invalid(RpcError(code, message)),), is_batch=False)


def _read_request(document: object) -> Request | Invalid:
    if not isinstance(document, dict):
        return Invalid(RpcError(INVALID_REQUEST, "invalid request: a request must be an object"))
    id_ = document.get("id")
    if isinstance(id_, bool) or not (id_ is None or isinstance(id_, (str, int, float))):
        return Invalid(RpcError(INVALID_REQUEST, "invalid request: 'id' must be a string, a number or null"))
    if document.get("jsonrpc") != "2.0":
        return Invalid(RpcError(INVALID_REQUEST, "invalid request: 'jsonrpc' must be exactly \"2.0\""), id_)
    method = document.get("method")
    if not isinstance(method, str):
        return Invalid(RpcError(INVALID_REQUEST, "invalid request: 'method' must be a string"), id_)
    params = document.get("params")
    if params is None:  # left out, or null, which geth treats the same
        params = []
    elif not isinstance(params, (list, dict)):
        return Invalid(RpcError(INVALID_REQUEST, "invalid request: 'params' must be an array or an object"), id_)
    return Request(method, params, id_, "id" not in document)


def write_result(id_: Id, result: object) -> bytes:
    """The response that carries a result."""
    return orjson.dumps({"jsonrpc": "2.0", "id": id_, "result": result})


def write_error(id_: Id, error: RpcError) -> bytes:
    """The response that carries an error."""
    fields: dict[str, object] = {"code": error.code, "message": error.message}
    if error.data is not None:
        fields["data"] = error.data
    return orjson.dumps({"jsonrpc": "2.0", "id": id_, "error": fields})

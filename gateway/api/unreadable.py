"""Answers malformed or oversized HTTP requests with a problem document, the format of all the API's errors."""

import logging
import re

from aiohttp import web

from gateway.api.common import problem_response
from gateway.messages.problems import Problem
from serving.http.handler import ConnectionHandler
from serving.process.logs import REQUEST_ID_HEADER, new_request_id

log = logging.getLogger(__name__)


class RequestHandler(ConnectionHandler):
    """Extends aiohttp's connection handler to answer unreadable requests with a problem document."""

    __slots__ = ()

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer a request that failed or cannot be parsed. Afterwards, aiohttp closes the connection."""
        if status >= 500 or request.writer.output_size:
            return super().handle_error(request, status, exc, message)
        # The parser's message goes on to quote the request, whose URL may have a voter's id, code or answers.
        log.debug("a request from %s cannot be read: %s", request.remote, type(exc).__name__)
        reason = re.split(r"[\n:'\"]", message or "")[0].strip(" .") or "it is not HTTP"
        problem = Problem(status, "not-http", f"The request cannot be read: {reason}.")
        request_id = new_request_id()
        response = problem_response(problem, request_id)
        response.headers[REQUEST_ID_HEADER] = request_id
        response.force_close()
        return response

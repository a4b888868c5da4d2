"""The HTTP API that controls a running database, on the loopback interface.

    GET /              the nodes, their state, and the active faults
    GET /routing       the primaries and the client addresses
    POST /faults       {"fault": "kill primary", "for": "5s"}
    DELETE /faults     heal all faults, or one: /faults/1
    DELETE /faults/1?healed=ok   the same, but return the earlier result if it is already healed
    DELETE /dead-connections     reset the connections that `half-open` has left dead
    DELETE /           stop the database, and check the recorded commands

Every request needs the header `Authorization: Bearer TOKEN`. A web page can make a browser send
requests to this machine, so requests with a foreign Host or any Origin are rejected first.
"""

import hmac
import math
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from harness.errors import HarnessError, UsageError
from harness.inputs.quantities import parse_duration_s
from harness.inputs.user_errors import describe_exception, locate_user_error
from harness.plugins.applications.background.controller import FaultController

MAX_BODY_BYTES = 1 << 16
HOSTS = ["127.0.0.1", "localhost"]
Handler = Callable[[Request], Awaitable[Any]]


class _Handlers:
    """The request handlers of the HTTP API.

    Args:
        end: Stops the database.
    """

    def __init__(self, database: FaultController, token: str, end: Callable[[], None]) -> None:
        self._database, self._token, self._end = database, token, end

    async def describe(self, request: Request) -> Any:
        return await self._database.status()

    async def routing(self, request: Request) -> Any:
        return self._database.routing()

    async def inject(self, request: Request) -> Any:
        given = await _read_json_body(request)
        text, for_s = given.pop("fault", None), given.pop("for", None)
        if not isinstance(text, str) or not text.strip():
            raise UsageError(
                'the request must name a fault, as in {"fault": "kill primary", "for": "5s"}'
            )
        if for_s is not None:
            if isinstance(for_s, bool) or not isinstance(for_s, str | int | float):
                raise UsageError('the field "for" must be a duration such as 5s')
            for_s = parse_duration_s(for_s, "for")
            if not 0 < for_s < math.inf:
                raise UsageError(
                    f'the field "for" must be a positive duration such as 5s, not {for_s:g}'
                )
        return await self._database.inject(text, given, for_s)

    async def heal(self, request: Request) -> Any:
        number = request.path_params.get("number")
        if number is not None and request.query_params.get("healed") == "ok":
            return [await self._database.ensure_healed(number)]
        return await self._database.heal(number)

    async def reset_dead(self, request: Request) -> Any:
        await self._database.reset_dead_connections()
        return {}

    async def end(self, request: Request) -> Any:
        self._end()
        return {}

    def endpoint(self, handler: Handler) -> Callable[[Request], Awaitable[Response]]:
        """Wrap a handler: check the token, and encode its result or error as JSON."""

        async def respond(request: Request) -> Response:
            given = request.headers.get("Authorization", "")
            if "Origin" in request.headers:
                return _json_response(
                    {"error": "requests from web pages (with an Origin header) are not allowed"},
                    403,
                )
            if not hmac.compare_digest(given.encode(), f"Bearer {self._token}".encode()):
                return _json_response(
                    {"error": "missing or wrong token; send Authorization: Bearer TOKEN"},
                    401,
                )
            try:
                return _json_response(await handler(request))
            except UsageError as e:
                return _json_response({"error": str(e)}, 400)
            except (HarnessError, OSError, TimeoutError) as e:
                return _json_response({"error": str(e) or type(e).__name__}, 503)
            except Exception as e:
                return _json_response({"error": locate_user_error(e) or describe_exception(e)}, 500)

        return respond


async def _read_json_body(request: Request) -> dict[str, Any]:
    """Return the JSON object in a request. Raises `UsageError`."""
    data = b""
    async for part in request.stream():
        data += part
        if len(data) > MAX_BODY_BYTES:
            raise UsageError(f"the request body is larger than the limit of {MAX_BODY_BYTES} bytes")
    try:
        return msgspec.json.decode(data, type=dict[str, Any])
    except (msgspec.MsgspecError, UnicodeError) as e:
        raise UsageError(f"the request body is not a JSON object: {e}") from e


def _json_response(document: Any, status: int = 200) -> Response:
    return Response(msgspec.json.encode(document), status, media_type="application/json")


def application(database: FaultController, token: str, end: Callable[[], None]) -> Starlette:
    """Return the ASGI application for a running database."""
    handlers = _Handlers(database, token, end)
    routes = [
        Route("/", handlers.endpoint(handlers.describe), methods=["GET"]),
        Route("/routing", handlers.endpoint(handlers.routing), methods=["GET"]),
        Route("/", handlers.endpoint(handlers.end), methods=["DELETE"]),
        Route("/faults", handlers.endpoint(handlers.inject), methods=["POST"]),
        Route("/faults", handlers.endpoint(handlers.heal), methods=["DELETE"]),
        Route("/faults/{number:int}", handlers.endpoint(handlers.heal), methods=["DELETE"]),
        Route("/dead-connections", handlers.endpoint(handlers.reset_dead), methods=["DELETE"]),
    ]
    guard = Middleware(TrustedHostMiddleware, allowed_hosts=HOSTS)
    return Starlette(routes=routes, middleware=[guard])

"""redis-py's reply parsers, made safe against malformed error replies.

redis-py splits MOVED and ASK into slot, host and port while it parses the stream. A redirection of
another form raises `ValueError` there, which would crash the client and drop the other replies of
its pipeline. These parsers return a plain `ResponseError` instead: it keeps its error code, but no
client follows it. So the slot and the port of every `AskError` are in range.
"""

import re
from typing import Any, Final

import redis.asyncio.connection
import redis.connection
import redis.exceptions as rx
from redis._parsers import BaseParser, _AsyncRESP2Parser, _RESP2Parser
from redis.utils import HIREDIS_AVAILABLE

from harness.topology import SLOTS

REDIRECTION_CODES: Final = ("MOVED", "ASK")
MAX_PORT: Final = 65535
_DESTINATION: Final = re.compile(r"([0-9]{1,5}) \S*:([0-9]{1,5})")


def parse_error(text: str) -> Exception:
    """Return the exception for an error reply, even if the reply is a malformed redirection."""
    code, _, destination = text.partition(" ")
    if code in REDIRECTION_CODES:
        found = _DESTINATION.fullmatch(destination)
        if found is None or int(found[1]) >= SLOTS or int(found[2]) > MAX_PORT:
            return _with_text(rx.ResponseError(text, status_code=code), text)
    return _with_text(BaseParser.parse_error(text), text)  # type: ignore[no-untyped-call]


def _with_text(error: Exception, text: str) -> Exception:
    vars(error)["reply"] = text
    return error


def rejection_text(error: BaseException) -> str:
    """Return a whole error reply, with the code that redis-py strips; "" for other errors."""
    return str(vars(error).get("reply", ""))


def inside_exec(error: Exception) -> Exception:
    """Mark an error in the reply to EXEC as no rejection, since the other commands have run."""
    return _with_text(error, "")


def is_malformed_redirection(reply: object) -> bool:
    """Return whether a reply is a MOVED or an ASK without a valid slot and address."""
    return type(reply) is rx.ResponseError and reply.status_code in REDIRECTION_CODES


def _tolerant_parser_class(with_hiredis: type, without_hiredis: type) -> Any:
    """Return a subclass of redis-py's parser that tolerates malformed redirections."""
    base = with_hiredis if HIREDIS_AVAILABLE else without_hiredis
    return type(f"Tolerant{base.__name__}", (base,), {"parse_error": staticmethod(parse_error)})


# For the argument `parser_class` of connections that speak RESP2.
ASYNC_PARSER: Final = _tolerant_parser_class(
    redis.asyncio.connection.DefaultParser, _AsyncRESP2Parser
)
SYNC_PARSER: Final = _tolerant_parser_class(redis.connection.DefaultParser, _RESP2Parser)

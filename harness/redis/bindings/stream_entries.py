"""Parses the stream entries that the workloads `log` and `stream` write: one field each."""

from typing import Any

from harness.redis.client import WrongReply, replies
from harness.workloads.values import Values

FIELD = "v"


def parse_stream_reply(values: Values, command: str, reply: Any) -> list[tuple[str, int]]:
    """Return the ids and the values of the entries in a reply about one stream."""
    if reply is None:
        return []
    (stream_reply,) = replies.array(command, reply, length=1)
    return parse_entries(values, command, replies.array(command, stream_reply, length=2)[1])


def parse_entries(values: Values, command: str, reply: Any) -> list[tuple[str, int]]:
    found = []
    for each in replies.array(command, reply):
        id, fields = replies.array(command, each, length=2)
        field, value = replies.array(command, fields, length=2)
        number = values.number(command, value)
        if field != FIELD or number is None:
            raise WrongReply(command, each, "an entry that a client added")
        found.append((id, number))
    return found

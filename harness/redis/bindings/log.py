"""Redis commands for the workload `log`. The entry id 1700-2 is the position 1700002."""

import re
from typing import Any

from harness.history.operations import Op, Pair
from harness.history.values.exchanges import UNRECORDED, Exchange
from harness.redis.bindings.queue import has_command
from harness.redis.bindings.stream_entries import FIELD, parse_entries, parse_stream_reply
from harness.redis.client import RedisConnection, WrongReply, replies, with_role
from harness.redis.command_table import SERVER_TIMER_S
from harness.redis.requirements import UsesCommands
from harness.workloads.log import Log, records_of

IDS_PER_MS = 1000  # more than a log has records
POLL_COUNT = 8  # small, so that readers often resume in the middle of a stream
BLOCK_MS = 10
_ENTRY_ID = re.compile(r"([0-9]{1,15})-([0-9]{1,3})")


class RedisLog(Log, UsesCommands):
    """Runs `log` on Redis streams, with XADD, XREAD, XRANGE and XTRIM."""

    required_commands = "XADD XREAD XRANGE"
    optional_commands = {"trimming": "XTRIM COMMAND|INFO"}

    async def prepare(self, connection: RedisConnection) -> None:
        """Detect XTRIM MINID, which Redis 6.2 introduced together with XAUTOCLAIM."""
        self.trims = self.has("XTRIM") and await has_command(connection, "XAUTOCLAIM")

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        """So that labels fit, reads omit COUNT, BLOCK and the ids of the returned entries."""
        f, argument, is_ok = pair.invoke.f, pair.invoke.value[1], pair.type == "ok"
        if f == "append":
            id = _entry_id(pair.value[1][1]) if is_ok else UNRECORDED
            return [Exchange(f"XADD {key} * {FIELD} {argument}", id)]
        if f == "trim":
            return [Exchange(f"XTRIM {key} MINID {_entry_id(argument)}")]
        poll = f"XREAD … {key} {_entry_id(argument)}"
        values = [value for _, value in records_of(pair.outcome)] if is_ok else []
        return [Exchange(f"XRANGE {key} - +" if f == "read" else poll, values)]

    def intended_wait_s(self, op: Op, /) -> float:
        return BLOCK_MS / 1000 + SERVER_TIMER_S if op.f == "poll" and _blocks(op) else 0.0

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, argument = op.value
        (name,), values = self.keys_of(op), self.options.values
        if op.f == "append":
            id = await connection.call("XADD", name, "*", FIELD, values.stored(argument))
            return op.completed("ok", value=[key, [argument, _position("XADD", id)]])
        id = _entry_id(argument)
        if op.f == "trim":
            replies.integer("XTRIM", await connection.call("XTRIM", name, "MINID", id), least=0)
            return op.completed("ok")
        if op.f == "read":
            command, parse, arguments = "XRANGE", parse_entries, [name, "-", "+"]
        else:
            block = ["BLOCK", str(BLOCK_MS)] if _blocks(op) else []
            command, parse = "XREAD", parse_stream_reply
            arguments = ["COUNT", str(POLL_COUNT), *block, "STREAMS", name, id]
        reply, role = await with_role(connection, command, *arguments)
        records = [[_position(command, id), value] for id, value in parse(values, command, reply)]
        return op.completed("ok", value=[key, records], role=role)


def _blocks(poll: Op) -> bool:
    return bool(poll.value[0] % 2)


def _entry_id(position: int | None) -> str:
    return "{}-{}".format(*divmod(position or 0, IDS_PER_MS))


def _position(command: str, id: Any) -> int:
    if not isinstance(id, str) or not (parts := _ENTRY_ID.fullmatch(id)):
        raise WrongReply(command, id, f"an entry id with a sequence number below {IDS_PER_MS}")
    return int(parts[1]) * IDS_PER_MS + int(parts[2])

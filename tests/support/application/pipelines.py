"""Builds histories of pipelined commands."""

from typing import Any

from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from tests.support.application.histories import (
    BEGAN_MS,
    MS,
)
from tests.support.server_histories import Arguments

PROCESS_ID_STRIDE = 1_000_000  # each in-flight command of a connection has its own process ID
# Connection, call ms, return ms, arguments, reply.
TimedCommand = tuple[int, int, int, Arguments, Any]


def pipelined_history(*commands: TimedCommand) -> Recorded:
    found = []
    for i, (connection, called, returned, arguments, reply) in enumerate(commands):
        process, f = (
            connection + PROCESS_ID_STRIDE * i,
            "read" if arguments[0] == "GET" else "write",
        )
        times = [BEGAN_MS + called, BEGAN_MS + returned]
        invoked, done = [arguments, None, times[0], None], [arguments, reply, *times]
        found.append(Op(0, called * MS, "invoke", process, f, [arguments[1], invoked]))
        found.append(Op(0, returned * MS, "ok", process, f, [arguments[1], done], node="n1"))
    history = History()
    for i, op in enumerate(sorted(found, key=lambda op: op.time)):
        op.index = i
        history.append(op)
    return Recorded(history)

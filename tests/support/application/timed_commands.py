"""Checks commands with scripted times and replies."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from harness.checkers.verdict import Verdict
from harness.history import events
from harness.history.events import Primaries
from harness.history.operations import History, Op
from harness.history.record import ResolvedSpec
from harness.history.recorded import Recorded
from tests.support.application.histories import BEGAN_MS, MS, application
from tests.support.history_builders import overlapping

FAILOVER_MS = 10_000
NO_FAILOVER = (0, Primaries(changes=[(0, "s1", "n1")]))
READS = {"GET", "HGET", "TYPE", "LRANGE", "LLEN", "KEYS", "SRANDMEMBER", "TTL"}
TimedCommand = tuple[int, str, Any]  # time in ms, command, reply (`...` for no reply)
FAILOVER = (0, Primaries(changes=[(0, "s1", "n1"), (FAILOVER_MS * MS, "s1", "n2")]))


def check_commands(
    sent: Sequence[TimedCommand], *run_events: tuple[int, Any]
) -> dict[str, Verdict]:
    """Check commands together with events given as (ms, event). Return each property's verdict.

    n1 replies to all commands, except to those after `FAILOVER_MS` if the events include
    `FAILOVER`. Commands with a dot in their name stand for module commands, which the model does
    not support.
    """
    history = History()
    for process, (ms, command, reply) in enumerate(sorted(sent, key=lambda each: each[0])):
        arguments = command.split()
        f = "other" if "." in arguments[0] else "read" if arguments[0] in READS else "write"
        if arguments[0] == "EVALSHA":
            f = "script"
        seen = arguments[1:2] if f == "other" else None if reply is ... else reply
        node = "n2" if ms > FAILOVER_MS and FAILOVER in run_events else "n1"
        invoked = ["g", [arguments, seen if f == "other" else None, BEGAN_MS + ms, None]]
        history.append(Op(len(history), ms * MS, "invoke", process, f, invoked))
        done = ["g", [arguments, seen, BEGAN_MS + ms, BEGAN_MS + ms + 1]]
        outcome: Any = ("info", invoked) if reply is ... else ("ok", done)
        history.append(Op(len(history), ms * MS + 1, outcome[0], process, f, outcome[1], node=node))
    for ms, what in run_events:
        history += events.operations(what, None, len(history), (ms or 40_000) * MS)
    harms = {"kill": ["memory"], "move-slots": ["slots"]}
    recorded = Recorded(history, replace(overlapping([]).record, asked=ResolvedSpec(harms=harms)))
    return {name: each.check(recorded) for name, each in application().claims_of_database().items()}

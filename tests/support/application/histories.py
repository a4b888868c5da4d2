"""Builds and checks the command histories of applications."""

import random
from typing import Any

from harness.checkers.verdict import Verdict
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.plugins.applications.workload import Application
from harness.workloads.base import WorkloadOptions
from tests.support.server_histories import ServerWithClients

MS = 1_000_000
BEGAN_MS = 1_800_000_000_000


def command_history(*commands: tuple[Any, ...], f: str = "write") -> Recorded:
    """Return a sequential history of commands, each given as (arguments, reply)."""
    history = History()
    for i, (arguments, reply) in enumerate(commands):
        times = [BEGAN_MS + i, BEGAN_MS + i + 1]
        kind = "exec" if arguments[0] == "EXEC" else f
        history.append(Op(2 * i, i * MS, "invoke", 1, kind, [0, [arguments, None, times[0], None]]))
        history.append(
            Op(2 * i + 1, i * MS + MS // 2, "ok", 1, kind, [0, [arguments, reply, *times]])
        )
    return Recorded(history)


def application(server: str = "redis 7.0.15") -> Application:
    return Application(WorkloadOptions(nodes=("n1",), concurrency=1, server=server))


def check_all_properties(served: ServerWithClients) -> dict[str, Verdict]:
    """Check the simulated server's history, and return the verdict of each property."""
    recorded = served.recorded()
    return {name: claim.check(recorded) for name, claim in application().claims().items()}


def unique(rng: random.Random, number: int) -> list[Any]:
    """Return a write of a unique element, so that a later read shows whether it was lost."""
    element = f"e{number}-{rng.randrange(10**6)}"
    return rng.choice(
        [
            ["RPUSH", "l", element],
            ["SADD", "z", element],
            ["HSET", "h", element, "1"],
            ["SET", element, "1"],
        ]
    )

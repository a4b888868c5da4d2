"""Finds the writes that a series of primaries has lost."""

from __future__ import annotations

import random

from harness.redis.application.checking.failovers import FailoverExplainer
from harness.redis.application.checking.operations import by_database
from targets.engine.models.recorded import RecordedCommands
from targets.engine.state import State
from tests.support.server_histories import ServerWithClients

MS = 10**6


def lost_writes_across_terms(*terms: tuple[State | None, list[list[str]]]) -> list[list[str]]:
    """Run a series of primaries, and return the commands reported as lost.

    Each primary is given as (initial state, commands).

    An initial state of None means that the primary continues with the state of its predecessor.
    """
    served = ServerWithClients(random.Random(1), clients=1, late=2)
    changes: list[tuple[int, str, str | None]] = []
    for number, (state, commands) in enumerate(terms):
        served.now_ms += 3000
        changes.append((served.now_ms * MS, "s1", f"n{number}"))
        served.roll_back(served.state if state is None else state, f"n{number}")
        served.run(len(commands), lambda rng, i, term_commands=commands: term_commands[i])
    (operations,) = by_database(served.recorded().pairs, RecordedCommands()).values()
    explained = FailoverExplainer(RecordedCommands(), changes, ()).explain(operations, ())
    assert not explained.unexplained
    return sorted([*each.write.value[0]] for each in explained.lost)

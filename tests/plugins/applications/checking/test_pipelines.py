"""Tests that the pipelined commands of one connection must take effect in the order sent."""

import random
from itertools import count
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.checkers.linearizability.outcome import Budget
from harness.checkers.verdict import worst
from harness.history.columns import OPEN
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.operations import by_database
from harness.plugins.applications.checking.pipelines import search_linearization
from harness.plugins.applications.checking.replay import Replay
from harness.plugins.applications.models.recorded import RecordedCommands
from tests.support.application.histories import (
    application,
    check_all_properties,
)
from tests.support.application.pipelines import TimedCommand, pipelined_history
from tests.support.server_histories import ServerWithClients


def overall_validity(recorded: Recorded) -> Any:
    return worst(claim.check(recorded).valid for claim in application().claims().values())


@pytest.mark.parametrize(("second", "is_correct"), [(1, False), (2, True)])
def test_the_last_write_of_a_pipeline_wins(second: int, is_correct: bool) -> None:
    """If another connection sends the second write, both orders are valid."""
    recorded = pipelined_history(
        (1, 0, 5, ["SET", "a", "1"], "OK"),
        (second, 1, 6, ["SET", "a", "2"], "OK"),
        (3, 8, 9, ["GET", "a"], "1"),
    )
    assert (overall_validity(recorded) is not False) is is_correct


@pytest.mark.parametrize(("second", "is_correct"), [(1, False), (2, True)])
def test_a_reader_of_a_pipelined_write_also_sees_the_earlier_writes(
    second: int, is_correct: bool
) -> None:
    recorded = pipelined_history(
        (1, 0, 9, ["SET", "a", "1"], "OK"),
        (second, 1, 10, ["SET", "b", "2"], "OK"),
        (3, 2, 3, ["GET", "b"], "2"),
        (3, 4, 5, ["GET", "a"], None),
        (3, 12, 13, ["GET", "a"], "1"),
    )
    assert (overall_validity(recorded) is not False) is is_correct


@pytest.mark.slow
@given(st.integers(0, 10**9), st.integers(2, 6), st.sampled_from([0.0, 0.2]))
@settings(max_examples=15, deadline=None)
def test_pipelines_on_a_correct_server_cause_no_false_positive(
    seed: int, ahead: int, transactions: float
) -> None:
    served = ServerWithClients(
        random.Random(seed), clients=3, ahead=ahead, transactions=transactions
    )
    served.run(100)
    assert all(verdict.valid is not False for verdict in check_all_properties(served).values())


def test_replies_reordered_across_connections_need_no_search() -> None:
    """Redis executes the requests that arrive together, and replies to the last connection
    first."""
    rng, data, commands = random.Random(1), dict[str, int](), list[TimedCommand]()
    for begin in range(0, 3000, 100):
        for connection in range(5):
            for i in range(6):
                arguments = [rng.choice(["GET", "INCR"]), f"k{rng.randrange(3)}"]
                data[arguments[1]] = data.get(arguments[1], 0) + (arguments[0] == "INCR")
                reply = (
                    data[arguments[1]]
                    if arguments[0] == "INCR"
                    else str(data[arguments[1]] or "") or None
                )
                called = begin + 6 * connection + i
                returned = begin + 40 + 6 * (5 - connection) + i
                commands.append((connection, called, returned, arguments, reply))
    model = RecordedCommands()
    replay = Replay(model, model.keyspace(), searches=False)
    (operations,) = by_database(pipelined_history(*commands).pairs, model).values()
    replay.run(operations)
    assert not replay.unexplained


@pytest.mark.slow
def test_search_respects_its_budget_when_one_state_has_thousands_of_variants(monkeypatch) -> None:
    """Each INCR without a reply may have run before or after its key expired."""
    keys = [f"k{n}" for n in range(14)]
    sent = [(1, 2 * n, 2 * n + 1, ["SET", k, "5", "EX", "600"], "OK") for n, k in enumerate(keys)]
    sent += [(2 + n, 50 + n, 70 + n, ["INCR", key], None) for n, key in enumerate(keys)]
    sent += [(1, 100 + n, 200 + n, ["GET", key], "6") for n, key in enumerate(keys)]
    recorded = pipelined_history(*sent, (1, 150, 250, ["GET", "other"], "never written"))
    for op in recorded.history:
        if op.type == "ok" and op.value[1][0][0] == "INCR":
            op.type, op.value[1][3] = "info", None
    model, steps = RecordedCommands(), count()
    executed = model._execute_in_state

    def count_executions(*args):
        assert next(steps) < 20_000
        return executed(*args)

    monkeypatch.setattr(model, "_execute_in_state", count_executions)
    (operations,) = by_database(recorded.pairs, model).values()
    _, outcome = search_linearization(
        model, model.init(), operations, OPEN - 1, Budget(configurations=2000)
    )
    assert outcome.valid is not True

"""The violations of a run are sorted by severity, with a description of each operation."""

from harness.checkers.datatypes.set import SetAccounting
from harness.checkers.linearizability.checker import Linearizable
from harness.checkers.verdict import Verdict
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.violations import violations
from harness.models.register import Register
from harness.models.set import GrowSet
from tests.support.history_builders import sequential_history


def write(key: int, value: int) -> tuple:
    return "write", "ok", [key, value], [key, value]


def read(key: int, value: int | None) -> tuple:
    return "read", "ok", [key, None], [key, value]


def run_checkers(recorded: Recorded, **checkers) -> Results:
    claims = {name: checker.check(recorded) for name, checker in checkers.items()}
    return Results(valid=False, why="", expect="valid", claims=claims)


def test_data_loss_ranks_before_a_stale_read_with_a_shorter_counterexample() -> None:
    recorded = sequential_history(
        write(0, 1), write(0, 2), read(0, None), write(1, 1), write(1, 2), final=[(0, 2), (1, 1)]
    )
    found = violations(run_checkers(recorded, linearizable=Linearizable(Register())), recorded)
    assert [(each.rank, each.id, each.key) for each in found] == [
        ("lost", "lost-write", 1),
        ("wrong", "stale-read", 0),
    ]
    assert [each.what for each in found[0].operations] == ["wrote 1", "wrote 2", "read 1"]
    done = [recorded.by_index[each.index].value for each in found[0].operations]
    assert done == [[1, 1], [1, 2], [1, 1]]


def test_violations_of_different_checkers_are_ranked_together() -> None:
    rows = [("add", "ok", [i % 2, i], [i % 2, [i, True]]) for i in range(4)]
    twice = "read", "ok", [1, None], [1, [1, 3, 3]]
    recorded = sequential_history(*rows, twice, final=[(0, [0]), (1, [1, 3])])
    late = Verdict(valid=False, why="not recovered 60 s after healing: n2 is silent")
    checked = run_checkers(recorded, set=SetAccounting(), linearizable=Linearizable(GrowSet()))
    checked.claims |= {"recovers": late, "measured": Verdict(valid=False, why="", judged=False)}
    found = violations(checked, recorded)
    assert [each.rank for each in found] == ["lost", "lost", "wrong", "wrong", "time"]
    assert {each.id for each in found[2:4]} == {"element-duplicated", "duplicated-write"}
    assert {each.claim for each in found[:2]} == {"set", "linearizable"}
    assert found[-1].sentence == late.why

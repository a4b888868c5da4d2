"""A report's headline and its diagram attribute a violation to the same fault."""

from harness.checkers.linearizability.checker import check
from harness.checkers.verdict import Verdict
from harness.history import NEMESIS, History, Op
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.headline import with_headlines
from harness.models.register import Register
from harness.report.data import document
from tests.support.runs.samples import RECORD

MS = 1_000_000


def test_a_loss_is_explained_by_events_after_the_value_was_last_read() -> None:
    """The promotion of n2 is not the cause, because the value was still read after it."""
    rows = [
        (10, 1, "write", 7, "n1"),
        (20, NEMESIS, "failover", "n2", ""),
        (30, 2, "read", 7, "n2"),
        (40, NEMESIS, "failover", "n3", ""),
        (50, 3, "read", None, "n3"),
    ]
    history = History()
    for number, (at, process, f, value, node) in enumerate(rows):
        fault = process == NEMESIS
        name = f"start-{f}" if fault else f
        invoke_value = {"number": number} if fault else ["k", value if f == "write" else None]
        result = {"did": {"new": value}} if fault else ["k", value]
        role = None if fault else "primary"
        history.append(Op(len(history), at * MS, "invoke", process, name, invoke_value))
        history.append(
            Op(
                len(history),
                (at + 1) * MS,
                "info" if fault else "ok",
                process,
                name,
                result,
                node=node or None,
                role=role,
            )
        )
    claims = {
        "linearizable": check(history, Register(), independent=True),
        "coverage": Verdict(valid=True, why=""),
    }
    results = Results(valid=False, why="lost", expect="valid", claims=claims)
    recorded = Recorded(history)
    shown = document(RECORD, with_headlines(results, recorded), recorded)
    assert "after n3 was promoted" in shown.headline
    (group,) = shown.explained
    assert [mark.label for mark in group.explained[0].marks] == ["n3 was promoted"]

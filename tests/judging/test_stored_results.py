"""A recheck keeps a stored result only where the history lacks the evidence for it."""

import msgspec
import pytest

from harness.history import events
from harness.history.recorded import Recorded
from harness.history.results import Results, Verdict
from harness.judging.checked_run import CheckedRun
from harness.judging.stored_results import with_stored_results
from harness.plugins.applications.history.application import TrafficSeen
from harness.results import Run
from harness.verdicts import worst
from tests.support.application.histories import MS, application, command_history
from tests.support.history_builders import make_run_record


def results_of(claims: dict[str, Verdict]) -> Results:
    claims = {"coverage": Verdict(valid=True, why=""), **claims}
    valid = worst(check.valid for check in claims.values() if check.judged)
    return Results(valid=valid, why="", expect="valid", claims=claims)


def recheck(folder, stored, now, *, epochs, f="write", **spec) -> Results:
    run, record = Run(folder), make_run_record(**spec)
    run.results.write_bytes(msgspec.json.encode(results_of(stored)))
    history = command_history((["SET", "k", "v"], "OK"), f=f).history
    for event in TrafficSeen(epochs=epochs), events.Ended():
        history += events.operations(event, None, len(history), MS)
    checked = CheckedRun(
        run=run,
        record=record,
        recorded=Recorded(history, record),
        results=results_of(now),
        workload=application(),
    )
    return with_stored_results(checked).results


@pytest.mark.parametrize(
    ("f", "keep_values", "valid"),
    [("other", False, True), ("other", True, False), ("write", False, False)],
)
def test_redaction_does_not_turn_a_superseded_write_into_a_loss(tmp_path, f, keep_values, valid):
    stored = {"kept-writes": Verdict(valid=True, why="", evidence={"superseded_writes": 1})}
    now = {"kept-writes": Verdict(valid=False, why="")}
    assert recheck(tmp_path, stored, now, epochs=[], f=f, keep_values=keep_values).valid is valid

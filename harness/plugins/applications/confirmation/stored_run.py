"""The additional steps of checking an application's recorded traffic.

Its counterexamples are confirmed on a fault-free server, and its private values are then removed.
Both steps do nothing for a run whose workload is not a `RecordingWorkload`.
"""

from collections.abc import Callable
from dataclasses import replace

from msgspec import structs, to_builtins

from harness.checkers.guarantees import applicable_record
from harness.errors import HistoryError
from harness.history import events
from harness.history.files import encode
from harness.history.recorded import Recorded
from harness.inputs.known_secrets import conceal_json, conceal_words
from harness.judging.checked_run import CheckedRun
from harness.judging.judge import judge as judge_recorded
from harness.plugins.applications.running.phases import RecordingWorkload
from harness.results import Run
from harness.running.execution.progress import Notify
from harness.running.resolution.resolving import workload_of
from harness.spec import APPLICATION

# How often a run's counterexamples may be replayed on a fault-free server. A replay can show that
# one was only a defect of the model, and excluding it can reveal further counterexamples.
MAX_REPLAYS = 3


def confirm_by_replay(
    checked: CheckedRun,
    recheck: Callable[[], CheckedRun],
    notify: Notify,
    replays: int = MAX_REPLAYS,
) -> CheckedRun:
    """Confirm the violations in an application's recorded traffic, and check the run again.

    The commands of each counterexample are replayed on a fault-free server, and its replies are
    appended to the history. This must happen before `redact_long_values`, because the replay needs
    the original values.

    Args:
        recheck: Checks the stored run from the beginning.
        replays: The maximum number of further replays.
    """
    exact = checked.revealed or checked
    workload, recorded, folder = exact.workload, exact.recorded, exact.run
    # --gate can require a check whose failure leaves the verdict valid.
    has_failed = any(c.judged and c.valid is False for c in checked.results.gated_claims.values())
    if not replays or not has_failed or not isinstance(workload, RecordingWorkload):
        return checked
    notify("replaying the counterexamples on a fault-free server")
    replayed = workload.confirm(exact.record, recorded)
    if replayed is None:
        return checked
    refuted = workload.refuted(recorded)
    _append_event(folder, recorded, replayed)
    if workload.refuted(recorded) != refuted:
        return confirm_by_replay(recheck(), recheck, notify, replays - 1)
    if checked.revealed:  # the verdict needs both checks, with and without the secrets
        return recheck()
    # The replay refuted no further counterexample, so the search result that the workload has
    # cached is still correct.
    errors: list[Exception] = []
    results = judge_recorded(
        recorded, applicable_record(checked.record, recorded), workload, (), notify, errors
    )
    results.warnings = checked.results.warnings
    folder.write_results(results)
    return replace(checked, results=results, error=next(iter(errors), None))


def _append_event(folder: Run, recorded: Recorded, event: events.RunEventPayload) -> None:
    """Append an event to a finished history, in the file and in memory. Raises `HistoryError`."""
    last = recorded.history[-1]
    invoke, done = events.operations(event, None, last.index + 1, last.time)
    try:
        with folder.history.open("ab") as file:
            for op in invoke, done:
                stored = structs.replace(op, value=conceal_words(to_builtins(op.value)))
                file.write(conceal_json(encode(stored)) + b"\n")
    except OSError as e:
        raise HistoryError(f"cannot write {folder.history}: {e.strerror or e}") from e
    recorded.add_event(invoke, done)


def redact_long_values(folder: Run) -> None:
    """Remove an application's long values, which may be private, from a checked history."""
    record = folder.read_record()
    if record.spec.workload == APPLICATION and not record.spec.keep_values:
        workload = workload_of(record)
        if isinstance(workload, RecordingWorkload):
            workload.redact(folder.history)

"""The pipeline of a test: executes a spec, checks the history and writes the report.

    results = pipeline.run(spec, plan_run(Path("results"), spec.directory_name))

The steps communicate through files, so each can be repeated alone.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from msgspec import structs

from harness.checkers import guarantees
from harness.checkers.coverage import missing_operations
from harness.checkers.guarantees import applicable_record
from harness.environments.protocol import CanReplay
from harness.errors import EnvironmentFailed, HarnessError, HistoryError, UsageError
from harness.formats.run_history import read_run_history
from harness.history import events
from harness.history.application_events import TrafficSeen
from harness.history.client_activity import NO_LEDGER
from harness.history.files import encode, read_history
from harness.history.reasons import Reason
from harness.history.record import Hashes, Plan, Results, RunRecord, Verdict
from harness.history.recorded import Recorded
from harness.history.sentences import join_with_and
from harness.inputs.user_errors import locate_user_error
from harness.judging.application_result import with_application_result
from harness.judging.blind_spots import apply_blind_spots
from harness.judging.headline import with_headlines
from harness.judging.judge import judge as judge_recorded
from harness.judging.principal import with_principal_results
from harness.report.page import write_report
from harness.results import Run, history_hash
from harness.results.fingerprint import PACKAGES, Fingerprint
from harness.running.building.assembly import assemble
from harness.running.events import Listener
from harness.running.execution.progress import Notify
from harness.running.execution.runner import Runner
from harness.running.phases import Phase, RecordingWorkload
from harness.running.resolution.resolving import complete_record, recorded_guarantees, workload_of
from harness.spec import APPLICATION, Spec
from harness.verdicts import UNKNOWN, USAGE, worst
from harness.workloads.base import Workload

# The exceptions that checkers raise when a history was recorded by a different workload.
WORKLOAD_MISMATCH_ERRORS = (ValueError, TypeError, LookupError, AttributeError)
# How often a run's counterexamples may be replayed on a fault-free server. A replay can show that
# one was only a defect of the model, and excluding it can reveal further counterexamples.
MAX_REPLAYS = 3
# The checks that earlier releases could decide without the positions of an application's writes.
CHECKS_NEEDING_POSITIONS = ("kept-writes", "linearizable", "judged-keys")
WITHOUT_POSITIONS = (
    "which this release cannot decide again: an earlier release recorded the run without the "
    "positions of its writes; repeat the run to measure them"
)
WITHOUT_VALUES = (
    "because the history lacks the long values that show which lost writes were superseded; repeat "
    "the run with --keep-values to store them"
)


@dataclass(frozen=True)
class CheckedRun:
    """A checked run, with the data that its report needs.

    Attributes:
        error: The first exception of a checker, which has made only its own check unknown.
    """

    run: Run
    record: RunRecord
    recorded: Recorded
    results: Results
    workload: Workload
    error: Exception | None = None


def run(
    spec: Spec,
    folder: Run,
    *,
    plan: Plan | None = None,
    password: str | None = None,
    say: Notify = lambda text: None,
    trace: bool = False,
    listeners: Sequence[Listener] = (),
    phases: Sequence[Phase] | None = None,
    before_checking: Callable[[], None] = lambda: None,
) -> Results:
    """Execute a spec, check its history and write the report. Raises `HarnessError`.

    After Ctrl-C, the servers are stopped and the partial history is checked and reported before
    `KeyboardInterrupt` is raised again. A second Ctrl-C aborts the check, which can be repeated
    later. A checker's exception is raised after the other results and the report are written.

    `before_checking` is called once the run has stopped, and may raise `KeyboardInterrupt` to skip
    the checks. See `execute` for the other arguments.
    """
    try:
        execute(
            spec, folder, plan=plan, password=password, say=say, trace=trace,
            listeners=listeners, phases=phases,
        )  # fmt: skip
    except KeyboardInterrupt:
        if folder.history.exists():
            with contextlib.suppress(HarnessError, *WORKLOAD_MISMATCH_ERRORS):
                _check_and_report(folder, say, before_checking)
        raise
    return _check_and_report(folder, say, before_checking, replays=MAX_REPLAYS)


def _check_and_report(
    folder: Run, say: Notify, before_checking: Callable[[], None], replays: int = 0
) -> Results:
    try:
        before_checking()
        checked = _confirm_by_replay(judge(folder, say, partial=True), say, replays)
        say("writing the report")
        report(checked)
        if checked.error is not None:
            raise checked.error
    except BaseException:
        # Remove an application's private values even if the check fails or is interrupted.
        with contextlib.suppress(HarnessError, *WORKLOAD_MISMATCH_ERRORS):
            redact_long_values(folder)
        raise
    redact_long_values(folder)
    return checked.results


def _confirm_by_replay(checked: CheckedRun, notify: Notify, replays: int) -> CheckedRun:
    """Confirm the violations in an application's recorded traffic, and check the run again.

    The commands of each counterexample are replayed on a fault-free server, and its replies are
    appended to the history. This must happen before `redact_long_values`, because the replay needs
    the original values.

    Args:
        replays: The maximum number of further replays.
    """
    workload, recorded, folder = checked.workload, checked.recorded, checked.run
    # --gate can require a check whose failure leaves the verdict valid.
    has_failed = any(c.judged and c.valid is False for c in checked.results.gated_claims.values())
    if not replays or not has_failed or not isinstance(workload, RecordingWorkload):
        return checked
    notify("replaying the counterexamples on a fault-free server")
    replayed = workload.confirm(checked.record, recorded)
    if replayed is None:
        return checked
    refuted = workload.refuted(recorded)
    _append_event(folder, recorded, replayed)
    if workload.refuted(recorded) != refuted:
        return _confirm_by_replay(judge(folder, notify, partial=True), notify, replays - 1)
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
            file.write(encode(invoke) + b"\n" + encode(done) + b"\n")
    except OSError as e:
        raise HistoryError(f"cannot write {folder.history}: {e.strerror or e}") from e
    recorded.add_event(invoke, done)


def execute(
    spec: Spec,
    folder: Run,
    *,
    plan: Plan | None = None,
    password: str | None = None,
    say: Notify = lambda text: None,
    trace: bool = False,
    listeners: Sequence[Listener] = (),
    phases: Sequence[Phase] | None = None,
) -> None:
    """Run a spec in a new event loop and store its files in `folder`.

    Args:
        plan: Replaces the spec's fault plan.
        say: Receives the progress messages.
        trace: Whether to write each event of a simulation to trace.log.
        listeners: Receive each event of the run; see `harness.running.events`.
        phases: Replace the default phases; see `harness.running.phases`.
    """
    parts = assemble(
        spec, folder.path, password=password, plan=plan, trace=folder.trace if trace else None
    )
    runner = Runner(parts, folder, say=say, listeners=listeners, phases=phases)
    env = parts.env
    try:
        env.run(runner.execute())
    except EnvironmentFailed:
        if isinstance(env, CanReplay) and folder.history.exists():
            _write_hashes(folder, env)  # a run that ended with an error can be replayed, too
        raise
    if isinstance(env, CanReplay):
        _write_hashes(folder, env)


def _write_hashes(folder: Run, env: CanReplay) -> None:
    """Store the hashes of a simulated run, with which a replay is later compared."""
    trace, events = env.trace_digest()
    folder.write_hashes(Hashes(history=history_hash(folder.history), trace=trace, events=events))


def judge(folder: Run, say: Notify = lambda text: None, *, partial: bool = False) -> CheckedRun:
    """Check a stored run and write results.json. Raises `HistoryError`.

    A checker's exception is raised afterwards or, with `partial`, returned in `CheckedRun.error`.
    """
    fingerprint = Fingerprint(folder)
    checked = _check_stored_run(folder, say)
    _store_results(checked, fingerprint)
    if checked.error is not None and not partial:
        raise checked.error
    return checked


def _store_results(checked: CheckedRun, fingerprint: Fingerprint) -> None:
    """Write results.json, and the fingerprint unless the results depend on a user's code."""
    if checked.error is not None and _has_complete_results(checked.run):
        return
    checked.run.write_results(checked.results)
    spec = checked.record.spec
    if spec.is_recorded or ":" in spec.workload or checked.error is not None:
        return
    packages = {each.__module__.partition(".")[0] for each in type(checked.workload).__mro__}
    if packages <= {*PACKAGES, *sys.stdlib_module_names}:
        fingerprint.save()


def _has_complete_results(folder: Run) -> bool:
    try:
        return folder.read_results().error_code is None
    except HarnessError:
        return False


def _check_stored_run(folder: Run, notify: Notify) -> CheckedRun:
    notify("checking the history")
    record = complete_record(folder.read_record())
    workload = workload_of(record)
    recorded, warnings = _load_history(folder, record, workload)
    errors: list[Exception] = []
    results = judge_recorded(
        recorded, applicable_record(record, recorded), workload, warnings, notify, errors
    )
    return CheckedRun(folder, record, recorded, results, workload, next(iter(errors), None))


def _load_history(folder: Run, record: RunRecord, workload: Workload) -> tuple[Recorded, list[str]]:
    """Read a run's history, and return it with the reader's warnings. Raises `HistoryError`."""
    fenced = "fenced" in recorded_guarantees(record)
    if not isinstance(workload, RecordingWorkload):
        return read_run_history(folder.history, record, fenced=fenced)
    history, warnings = read_history(folder.history, workload.decoder())
    return Recorded(history, record, fenced=fenced), warnings


def load_checked_run(folder: Run) -> CheckedRun:
    """Load a run with its stored verdict, without checking it again. Raises `HarnessError`."""
    record = complete_record(folder.read_record())
    results, workload = folder.read_results(), workload_of(record)
    return CheckedRun(folder, record, _load_history(folder, record, workload)[0], results, workload)


def load_or_recheck_run(folder: Run, say: Notify = lambda text: None) -> CheckedRun:
    """Like a partial `recheck_run`, but reuse the results of a long run if they are current."""
    if Fingerprint(folder).matches():
        return load_checked_run(folder)
    return recheck_run(folder, say, partial=True)


def recheck_run(
    folder: Run, say: Notify = lambda text: None, *, partial: bool = False
) -> CheckedRun:
    """Check a stored run again, even if its folder is read-only.

    A run that was recorded without positions or a ledger keeps the stored results that need them.
    With `partial`, a checker's exception is returned in `CheckedRun.error` instead of raised.

    Raises:
        UsageError: The history is unreadable or does not match the workload.
    """
    fingerprint = Fingerprint(folder)
    try:
        checked = _check_stored_run(folder, say)
    except HistoryError as e:
        raise UsageError(str(e)) from e
    except WORKLOAD_MISMATCH_ERRORS as e:
        raise _mismatch(folder, e) from e
    if isinstance(checked.error, WORKLOAD_MISMATCH_ERRORS):
        checked.results.error_code = USAGE
        checked = replace(checked, error=_mismatch(folder, checked.error))
    if checked.error is not None and not partial:
        raise checked.error
    checked = replace(checked, results=_with_stored_client_results(checked))
    checked = replace(checked, results=_with_stored_results(checked))
    try:
        _store_results(checked, fingerprint)
    except HistoryError as e:
        checked.results.warnings.append(f"the verdict could not be saved: {e}")
    return checked


def _mismatch(folder: Run, error: Exception) -> UsageError:
    if located := locate_user_error(error):
        return UsageError(f"cannot check {folder.history}: {located}")
    return UsageError(f"{folder.history} does not match the workload in test.json: {error}")


def _with_stored_client_results(checked: CheckedRun) -> Results:
    """Return a recheck's results, with the stored results of the checks that need a ledger."""
    results, recorded = checked.results, checked.recorded
    names = [
        name
        for name, check in results.claims.items()
        if check.of_application and Reason.NOT_RECORDED in check.reasons
    ]
    if not names or results.application is None:
        return results
    try:
        stored = checked.run.read_results().claims
    except HarnessError:  # the run was never checked
        return results
    kept = {
        name: stored[name]
        for name in names
        if name in stored and Reason.NOT_RECORDED not in stored[name].reasons
    }
    if not kept:
        return results
    kept, _ = apply_blind_spots(kept, checked.workload.claims(), recorded)
    warnings = [each for each in results.warnings if each not in results.application.possible]
    warnings.append(f"did not check {join_with_and([*kept])} again: {NO_LEDGER}")
    results = structs.replace(results, claims=results.claims | kept, warnings=warnings)
    return with_application_result(with_headlines(results, recorded), checked.record.spec)


def _with_stored_results(checked: CheckedRun) -> Results:
    """Return a recheck's results, with the stored results of the checks that it cannot decide."""
    results, recorded = checked.results, checked.recorded
    if not _is_complete_recording(recorded):
        return results
    try:
        stored = checked.run.read_results()
    except HarnessError:  # the run was never checked
        return results
    if any(event.what.epochs is None for event in recorded.events.of(TrafficSeen)):
        kept, reason = _no_longer_decided(stored, checked), WITHOUT_POSITIONS
    else:
        kept, reason = _decided_with_long_values(stored, checked), WITHOUT_VALUES
    claims = results.claims | kept
    # A violation that the target's guarantees allow counts only through this separate check.
    if guarantees.CLAIM in stored.claims and not all(check.judged for check in kept.values()):
        claims[guarantees.CLAIM] = stored.claims[guarantees.CLAIM]
    valid = worst(check.valid for check in claims.values() if check.judged)
    if not kept or valid not in (stored.valid, results.valid):
        return results
    warning = f"kept the stored result of {join_with_and([*kept])}, {reason}"
    summary = stored if valid == stored.valid else results
    results = structs.replace(
        results, claims=claims, warnings=[*results.warnings, warning], valid=valid, why=summary.why,
        headline=summary.headline, violations=summary.violations, by_settings=summary.by_settings,
        guarantees=summary.guarantees,
    )  # fmt: skip
    return with_principal_results(results, checked.workload, checked.workload.claims(), recorded)


def _is_complete_recording(recorded: Recorded) -> bool:
    """Return whether a history is an application's recording, and lacks no line."""
    return (
        bool(recorded.events.of(TrafficSeen))
        and bool(recorded.events.of(events.Ended))
        and not any(missing_operations(recorded))
    )


def _decided_with_long_values(stored: Results, checked: CheckedRun) -> dict[str, Verdict]:
    """Return the stored result of `kept-writes` if redaction hides that writes were superseded."""
    old, new = stored.claims.get("kept-writes"), checked.results.claims.get("kept-writes")
    if old is None or new is None or checked.record.spec.keep_values:
        return {}
    before, now = (each.evidence.get("superseded_writes", 0) for each in (old, new))
    # Redaction turns a write into an unmodelled operation, whose loss always counts.
    if now >= before or not any(pair.invoke.f == "other" for pair in checked.recorded.pairs):
        return {}
    return apply_blind_spots({"kept-writes": old}, checked.workload.claims(), checked.recorded)[0]


def _no_longer_decided(stored: Results, checked: CheckedRun) -> dict[str, Verdict]:
    """Return the stored results of the checks that are unknown only for lack of positions."""
    now = {name: check.valid for name, check in checked.results.claims.items()}
    undecided = {
        name: check
        for name, check in stored.claims.items()
        if name in CHECKS_NEEDING_POSITIONS and name in now
        # Finding no loss does not refute a stored loss while some writes are undetermined.
        if now[name] == UNKNOWN
        or (now[name] is True and check.valid is False and now.get("judged-keys") == UNKNOWN)
    }
    undecided, _ = apply_blind_spots(undecided, checked.workload.claims(), checked.recorded)
    return {name: check for name, check in undecided.items() if check.valid != UNKNOWN}


def redact_long_values(folder: Run) -> None:
    """Remove an application's long values, which may be private, from a checked history."""
    record = folder.read_record()
    if record.spec.workload == APPLICATION and not record.spec.keep_values:
        workload = workload_of(record)
        if isinstance(workload, RecordingWorkload):
            workload.redact(folder.history)


def report(judged: CheckedRun) -> None:
    """Write report.html; raises `HistoryError` if it can't be written."""
    keys_of = judged.workload.keys_of
    write_report(judged.run.report, judged.record, judged.results, judged.recorded, keys_of)

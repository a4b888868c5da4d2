"""Runs reduced versions (candidates) of a failing run, to see whether they still fail."""

import errno
import shutil
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from harness import pipeline
from harness.campaigns.outcome import Signature
from harness.campaigns.shrinking.onset import earliest_onset_s
from harness.campaigns.unexpected import design_of
from harness.errors import HarnessError, HistoryError, UsageError
from harness.history.events import Digests, ReplicasCompared
from harness.history.operations import Pair
from harness.history.record import Plan, PlannedFault, PlannedOperation
from harness.history.results import Design
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.violations import Violation
from harness.results import Run
from harness.running.execution.progress import Notify
from harness.spec import Spec
from harness.wording.sentences import format_count

CPU_BUDGET_S = 50.0  # for all runs of one minimization
# How many operations the first attempt to reproduce a violation keeps; more if the violation names
# no key.
MIN_OPERATIONS, MIN_OPERATIONS_WITHOUT_KEY = 4, 64
MIN_FREE_BYTES = 1 << 20
_MACHINE_ERRORS = frozenset(
    (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS, errno.EIO, errno.EACCES)
) | {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN}


class Candidate(msgspec.Struct, frozen=True):
    """A reduced version of a run.

    Attributes:
        operations: The client operations until the time limit; None if the workload generates them.
    """

    spec: Spec
    faults: tuple[PlannedFault, ...]
    operations: tuple[PlannedOperation, ...] | None

    @property
    def plan(self) -> Plan:
        return Plan(faults=self.faults, operations=self.operations, is_final=True)


class OperationRanking(msgspec.Struct, frozen=True):
    """The operations of a failing run, ordered by their relevance to the violation.

    Attributes:
        min_count: The smallest number of operations that may reproduce the violation.
        end_s: When the violation was complete; None if it appears only at the end of the run.
        related: How many of the first operations use the keys of the violation.
        onset_s: When the first such violation of a real run had arisen, if that is known.
    """

    operations: Sequence[PlannedOperation]
    min_count: int
    end_s: float | None
    related: int = 0
    onset_s: float | None = None


class CandidateRunner:
    """Looks for a violation in reduced versions of a failing run, each run at most once.

    Args:
        wanted: A candidate fails if it has a violation with the same check, id and cause.
        say: Receives progress messages.
        by_design: Whether violations that the target has by design count, too.
        password: The login of the runs.
        undecided: Whether violations count that the design may or may not allow.

    Attributes:
        latest_failing: The most recent candidate that failed, which is the smallest so far.
        error: Why the latest trial could not run, if it could not.
        has_run: Whether any trial ran to its end.
    """

    def __init__(
        self,
        wanted: Violation,
        say: Notify,
        *,
        by_design: bool = False,
        password: str | None = None,
        undecided: bool = False,
    ) -> None:
        self.count = 0
        self._designs = {Design.BUG, Design.UNDECIDED} if undecided else {Design.BUG}
        self.latest_failing: Candidate | None = None
        self.error: HarnessError | None = None
        self.has_run = False
        self.wanted, self.by_design = Signature.of(wanted), by_design
        self._notify, self._password = say, password
        self._folder = temporary_folder()
        self._latest = Run(self._folder / "latest-trial")
        self._deadline = time.process_time() + CPU_BUDGET_S
        self._cache: dict[bytes, OperationRanking | None] = {}

    def close(self) -> None:
        shutil.rmtree(self._folder, ignore_errors=True)

    def fails(self, candidate: Candidate) -> bool:
        """Return whether a candidate has the violation; False once the budget is spent."""
        return self.rank(candidate) is not None

    def rank(self, candidate: Candidate) -> OperationRanking | None:
        """Run a candidate. If it fails, rank its operations by relevance to the violation.

        Returns None if the candidate passes, or once the CPU budget is spent.
        """
        cache_key = msgspec.msgpack.encode(candidate)
        if cache_key not in self._cache:
            if time.process_time() > self._deadline:
                return None
            self._cache[cache_key] = self._run_candidate(candidate)
        return self._cache[cache_key]

    def _run_candidate(self, candidate: Candidate) -> OperationRanking | None:
        self.count += 1
        operations = "all operations"
        if candidate.operations is not None:
            operations = format_count(len(candidate.operations), "operation")
        self._notify(
            f"minimizing, attempt {self.count}: {format_count(len(candidate.faults), 'fault')}, "
            f"{format_count(candidate.spec.concurrency, 'client')}, {operations}"
        )
        folder = self._latest
        shutil.rmtree(folder.path, ignore_errors=True)
        try:
            pipeline.execute(candidate.spec, folder, plan=candidate.plan, password=self._password)
            checked = pipeline.judge(folder)
        except HarnessError as e:  # for example, a fault needs a node that was removed
            _raise_if_machine_failed(e, self._folder)
            self.error = e
            return None
        self.error, self.has_run = None, True
        if (violation := self.violation_in(checked)) is None:
            return None
        self.latest_failing = candidate
        return rank(checked, violation)

    def violation_in(self, checked: CheckedRun) -> Violation | None:
        """Return the wanted violation of a run. An allowed loss never stands in for a bug."""
        for each in failures(checked.results, checked.recorded):
            is_same = self.wanted.matches(Signature.of(each))
            if is_same and (self.by_design or design_of(each, checked) in self._designs):
                return each
        return None


def temporary_folder() -> Path:
    """Create a folder for the files of trials. Raises `HistoryError`."""
    try:
        return Path(tempfile.mkdtemp(prefix="harness-shrink-"))
    except OSError as e:
        raise HistoryError(f"cannot create a temporary folder: {e.strerror}; set TMPDIR") from e


def _raise_if_machine_failed(error: HarnessError, folder: Path) -> None:
    """Raise `HistoryError` for an error that says nothing about the candidate.

    Counting it as a pass would give a larger result, or blame the user's code.
    """
    is_exhausted = getattr(error.__cause__, "errno", None) in _MACHINE_ERRORS
    # A server that cannot write only exits.
    if is_exhausted or shutil.disk_usage(folder).free < MIN_FREE_BYTES:
        raise HistoryError(
            f"cannot minimize, because this machine failed a trial: {error}; free resources, or "
            "set TMPDIR to another disk"
        ) from error


def rank(judged: CheckedRun, violation: Violation) -> OperationRanking:
    """Order a run's operations, up to a violation, by their relevance to that violation.

    The counterexample comes first, then the other operations on its keys by their distance in time.
    The rest follows in bit-reversed order, so that any prefix is spread evenly over the run, as
    with a lower rate.
    """
    recorded, keys_of = judged.recorded, judged.workload.keys_of
    final, clients = recorded.final_index, judged.record.spec.concurrency
    witness = [recorded.by_index[each.index] for each in violation.operations]
    keys = {key for pair in witness for key in keys_of(pair.invoke)}
    if not keys:  # other keys may have diverged because of another bug
        keys = {*map(str, violation.keys)} if violation.cause else _diverged_keys(judged)
    times = [pair.invoke.time for pair in witness] or [recorded.ended_at]
    generated = [p for p in recorded.pairs if final is None or p.invoke.index < final]
    end = None
    if witness and all(final is None or pair.invoke.index < final for pair in witness):
        end = max((pair.done or pair.invoke).time for pair in witness)
        generated = [pair for pair in generated if pair.invoke.time <= end]
    in_witness = {pair.invoke.index for pair in witness}
    is_real = not judged.record.environment.simulated
    if is_real:
        # With other timing, an operation that failed might take effect and change all later state.
        generated = [p for p in generated if p.type != "fail" or p.invoke.index in in_witness]

    def relevance(numbered: tuple[int, Pair]) -> tuple[int, int]:
        number, pair = numbered
        if pair.invoke.index in in_witness:
            return 0, number
        if keys.intersection(keys_of(pair.invoke)):
            return 1, min(abs(pair.invoke.time - time) for time in times)
        return 2, int(f"{number:032b}"[::-1], 2)

    return OperationRanking(
        operations=[
            _to_planned_operation(pair, clients)
            for _, pair in sorted(enumerate(generated), key=relevance)
        ],
        min_count=max(MIN_OPERATIONS, len(in_witness)) if keys else MIN_OPERATIONS_WITHOUT_KEY,
        end_s=None if end is None else end / 1e9,
        related=sum(relevance(each)[0] < 2 for each in enumerate(generated)),
        onset_s=earliest_onset_s(judged, violation) if is_real else None,
    )


def _diverged_keys(checked: CheckedRun) -> set[str]:
    """Return the keys on which a node finally differed from its primary or from the log."""
    events = checked.recorded.events
    found = {each.key for event in events.of(ReplicasCompared) for each in event.what.differences}
    return found | {each.key for event in events.of(Digests) for each in event.what.keys}


def _to_planned_operation(pair: Pair, clients: int) -> PlannedOperation:
    """Convert a recorded operation to an entry of a plan."""
    invoke = pair.invoke
    # A client that gets a new process number adds the number of clients to the old one, so the
    # remainder identifies the client.
    assert isinstance(invoke.process, int)
    return PlannedOperation(
        at_s=invoke.time / 1e9,
        client=invoke.process % clients,
        f=invoke.f,
        value=invoke.value,
        node=invoke.node,
        how=invoke.how,
    )


def check_simulated(run: Run) -> CheckedRun:
    """Check a stored run again. Raises `UsageError` if it was not simulated."""
    if not run.read_record().environment.simulated:
        raise UsageError(
            f"cannot minimize {run.path}: only simulated runs, and runs of a workload on local "
            "servers that the harness starts, can be minimized"
        )
    return pipeline.recheck_run(run)

"""Extracts the facts by which a hunt recognizes one bug behind different violations."""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple, Protocol
from weakref import WeakKeyDictionary

import msgspec

from harness.account.faults import Faults
from harness.checkers.durability.reloaded_files import RELOAD_CHECK
from harness.db import TARGETS
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.event_types.reloads import FileReloaded
from harness.history.events import Crashed, Events, ReplicasCompared, RoutesSeen, SlotsRepaired
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.server_logs.logged_errors import in_transaction, load_errors, logged_errors
from harness.hunting import Precondition
from harness.inputs.user_errors import describe_exception
from harness.judging.checked_run import CheckedRun
from harness.judging.violations import Violation
from harness.registry import Group, load, names
from harness.report.logs import MARGIN_S, process_logs
from harness.violations import Rank

# Unrelated crashes share these causes.
_VAGUE_CRASH: Final = re.compile(r"SIG\w+|signal [\w ]+|exit code -?\d+|data rejected")
# Replicas and the AOF receive the same commands, so one bug shows in both.
_COPIES: Final = dict.fromkeys(("replica", "aof"), "copy")


class LogLine(NamedTuple):
    """A line of a process's log. Its time is in ns, and negative before the clients began."""

    time: int
    text: str


class PowerFailure(NamedTuple):
    """When a power failure had been injected, in ns, and the processes that it stopped."""

    time: int
    nodes: Collection[str]


class ZeroTail(NamedTuple):
    """A node's file at whose end a power failure left zeros, and that failure's time in ns."""

    time: int
    node: str
    file: str


class _RunFacts(NamedTuple):
    """The facts that all violations of a run share. A run may have hundreds of violations."""

    logs: Mapping[str, Sequence[LogLine]]
    unanswered_by_key: Mapping[str, Sequence[Pair]]


_FACTS_BY_RUN: Final[WeakKeyDictionary[Recorded, _RunFacts]] = WeakKeyDictionary()


class FailureFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The facts of a violation and its run that a `BugCatalogue` compares with documented bugs.

    Attributes:
        server: The name and version of the server.
        check: The id of the failed check.
        error: The error that the server logged, or the `Crashed.cause` of its crash.
        quote: The server's own text about a crash, from its log or its reply.
        trigger: The command or event that the minimized counterexample needs.
        fault_tags: The tags of all injected faults.
        settings: The target's options, and the settings that are in force on all nodes.
        write_concern: The value of --write-concern.
        mismatch: The failed comparison, if the violation reports one.
        script: The minimized counterexample, as lines for the database's command-line client.
        id, cause, start_ns, end_ns, sentence: As in `ViolationRecord`.
        nodes: The processes that the violation names.
        wrong_routes: The wrong views of the topology that nodes had at the end of the run.
        repairs: The owners of slots that the harness had to correct.
        logs: The log of each process.
        zero_tails: The files in which `power_failures` left zeros.
        refused_zeros: `FileReloaded.refused_zeros` by node, where it is known.
        operations: The counterexample.
        lost: The acknowledged write that is missing, if the violation identifies one.
        unanswered: The operations on the violation's keys whose outcome is unknown.
        history: All operations of the run's `workload`.
    """

    server: str
    check: str
    rank: Rank
    error: str
    quote: str
    trigger: str
    fault_tags: frozenset[str]
    settings: dict[str, str]
    write_concern: str
    mismatch: Mismatch | None
    script: list[str]
    id: str = ""
    cause: str = ""
    start_ns: int | None = None
    end_ns: int | None = None
    sentence: str = ""
    nodes: Sequence[str] = ()
    wrong_routes: Sequence[str] = ()
    repairs: Sequence[SlotsRepaired] = ()
    logs: Mapping[str, Sequence[LogLine]] = {}
    power_failures: Sequence[PowerFailure] = ()
    zero_tails: Sequence[ZeroTail] = ()
    refused_zeros: Mapping[str, bool] = {}
    operations: Sequence[Pair] = ()
    lost: Pair | None = None
    unanswered: Sequence[Pair] = ()
    workload: str = ""
    history: Sequence[Pair] = ()


class BugCatalogue(Protocol):
    """The documented bugs of a target's servers; the class attribute `bug_catalogue`."""

    def identify(self, failure: FailureFacts) -> str:
        """Return the label of the bug that matches a failure, or an empty string."""

    def precondition(self, label: str) -> Precondition | None:
        """Return the precondition of a bug that `identify` returns."""

    def summaries(self) -> dict[str, str]:
        """Return a sentence about each bug, by label."""

    def fixes(self, server: str) -> dict[str, str]:
        """Return a release of the server that lacks each bug, by label."""


def catalogue_of(target: str) -> BugCatalogue | None:
    catalogue: BugCatalogue | None = load(TARGETS, target).bug_catalogue
    return catalogue


class Clues(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The evidence of the bug behind a failure. Each field may be empty.

    Attributes:
        error: The assertion or error that the server logged.
        bug: The label of the documented bug that the failure matches.
        trigger: The command or event that the minimized counterexample needs.
        links: Further texts that only failures of the same bug are likely to share.
        symptoms: The logged error, and the part of the data that differs.
    """

    error: str = ""
    bug: str = ""
    trigger: str = ""
    links: tuple[str, ...] = ()
    symptoms: tuple[str, ...] = ()
    is_minimized: bool = False

    @property
    def precise_symptom(self) -> str:
        """The symptom that groups a failure that is not minimized; empty if there is none."""
        # Release 0.5 also stored the type of the key alone, before the part that differs.
        return self.symptoms[0 if self.error else -1] if self.symptoms else ""


# Each entry point adds to the clues of a mismatch what a plug-in's workload has learned about it.
_FURTHER_CLUES: Final = Group[Callable[[Clues, MismatchFound, Recorded], Clues]]("harness.clues")


def crash_error(cause: str) -> str:
    """Return the cause of a crash if it identifies a bug, otherwise an empty string."""
    return "" if _VAGUE_CRASH.fullmatch(cause) else cause


def clues_of(violation: Violation, checked: CheckedRun) -> Clues:
    events = checked.recorded.events
    clues, error, mismatch = Clues(), "", None
    mismatches = [each.what for each in events.of(MismatchFound)]
    if violation.claim == RELOAD_CHECK:
        reloads = (e.what for e in events.of(FileReloaded) if e.what.node in violation.nodes)
        mismatches += [each.found for each in reloads if each.found]
    found = next((each for each in mismatches if _reports(violation, each)), None)
    if found is not None:
        clues, mismatch = Clues(symptoms=_mismatch_symptoms(found.mismatch)), found.mismatch
        for name in names(_FURTHER_CLUES):
            clues = load(_FURTHER_CLUES, name)(clues, found, checked.recorded)
    elif violation.claim == "copies" and (mismatch := _divergence(violation, events)):
        # The key's last write is no clue, because it may have followed the divergence.
        symptom = _data_symptom(mismatch)
        clues = Clues(symptoms=(symptom,) if violation.cause else ())
    if violation.rank == "crash":
        error = crash_error(violation.cause)
    elif found is not None:
        error = found.mismatch.logged
    elif violation.claim == "damage":
        error = _first_logged(load_errors, checked, violation.nodes)
    elif violation.rank == "lost" or (violation.rank == "wrong" and not violation.cause):
        error = _first_logged(logged_errors, checked)
    bug = ""
    if catalogue := catalogue_of(checked.record.spec.target):
        try:
            bug = catalogue.identify(_facts_of(violation, checked, found, mismatch, error))
        except Exception as e:  # otherwise a hunt would count the failing run as unknown
            error = f"{error} (no comparison with known bugs: {describe_exception(e)})".lstrip()
    # Many bugs need the same command or event, so a documented bug must not absorb the others.
    return msgspec.structs.replace(clues, error=error, bug=bug, links=() if bug else clues.links)


def _facts_of(
    violation: Violation,
    checked: CheckedRun,
    found: MismatchFound | None,
    mismatch: Mismatch | None,
    error: str,
) -> FailureFacts:
    record, recorded = checked.record, checked.recorded
    faults, run = Faults.of(recorded).injected(), _run_facts(checked)
    operations = [recorded.by_index[each.index] for each in violation.operations]
    keys = {*map(str, violation.keys)}
    keys.update(key for each in operations for key in checked.workload.keys_of(each.invoke))
    named = [each for each in run.logs if re.search(rf"\b{re.escape(each)}\b", violation.sentence)]
    lost = violation.first if violation.rank == "lost" else None
    return FailureFacts(
        server=record.target.version,
        check=violation.claim,
        rank=violation.rank,
        error=violation.cause if violation.rank == "crash" else error,
        quote=_crash_quote(violation, found, recorded.events),
        trigger="" if found is None else found.trigger,
        fault_tags=frozenset(tag for each in faults for tag in each.facts.tags),
        settings=record.spec.options | record.target.common_settings,
        write_concern=record.spec.write_concern,
        mismatch=mismatch,
        # A script that is not minimized may contain the commands of any bug by chance.
        script=violation.reproduction if found is not None and found.last_write else [],
        id=violation.id,
        cause=violation.cause,
        start_ns=violation.start_ns,
        end_ns=violation.end_ns,
        sentence=violation.sentence,
        nodes=violation.nodes or named,
        wrong_routes=[view for e in recorded.events.of(RoutesSeen) for view in e.what.wrong],
        repairs=[each.what for each in recorded.events.of(SlotsRepaired)],
        logs=run.logs,
        power_failures=[PowerFailure(f.injected, f.victims) for f in faults.tagged("cuts-power")],
        zero_tails=[
            ZeroTail(each.injected, tail["node"], tail["file"])
            for each in faults.tagged("cuts-power")
            for tail in each.details.get("zero_tails", ())
        ],
        refused_zeros={
            each.what.node: each.what.refused_zeros
            for each in recorded.events.of(FileReloaded)
            if each.what.refused_zeros is not None
        },
        operations=operations,
        lost=None if lost is None else recorded.by_index[lost],
        unanswered=[each for key in keys for each in run.unanswered_by_key.get(key, ())],
        workload=record.spec.workload,
        history=recorded.pairs,
    )


def _run_facts(checked: CheckedRun) -> _RunFacts:
    recorded, margin_ns = checked.recorded, MARGIN_S * 10**9
    if recorded not in _FACTS_BY_RUN:
        end = recorded.ended_at + margin_ns
        logs = process_logs(checked.run.path, checked.record, end, start=-margin_ns)
        unanswered: dict[str, list[Pair]] = {}
        for pair in recorded.pairs:
            for key in checked.workload.keys_of(pair.invoke) if pair.type == "info" else ():
                unanswered.setdefault(key, []).append(pair)
        lines = {name: [*map(LogLine._make, log)] for name, log in logs.items()}
        _FACTS_BY_RUN[recorded] = _RunFacts(lines, unanswered)
    return _FACTS_BY_RUN[recorded]


def _reports(violation: Violation, found: MismatchFound) -> bool:
    """Return whether a violation reports a mismatch. One comparison may find several."""
    return (
        violation.start_ns == found.at
        and violation.reproduction == (found.script if found.reproduced else [])
        and [*violation.keys] == ([found.mismatch.key] if found.mismatch.key else [])
    )


def _crash_quote(violation: Violation, found: MismatchFound | None, events: Events) -> str:
    if found is not None:
        return found.mismatch.actual if found.mismatch.failure else ""
    return next((e.what.quote for e in events.of(Crashed) if e.what.cause == violation.cause), "")


def _divergence(violation: Violation, events: Events) -> Mismatch | None:
    """Return the difference between a replica and its primary that a violation reports."""
    for event in events.of(ReplicasCompared):
        for each in event.what.differences:
            time = event.time if each.time is None else each.time
            if (each.key, time) == (violation.key, violation.start_ns) and (
                {each.node, each.primary} == {*violation.nodes}
            ):
                return Mismatch(
                    comparison="replica",
                    aspect=each.aspect,
                    key=each.key,
                    type=each.type,
                    expected=each.at_primary,
                    actual=each.at_node,
                )
    return None


def _first_logged(
    errors_in: Callable[[str], list[str]], checked: CheckedRun, nodes: Sequence[str] = ()
) -> str:
    """Return the first error in the logs of some nodes, or else of all."""
    logs = sorted(checked.run.path.glob("logs/*/*.log"))
    logs = [log for log in logs if not nodes or log.stem in nodes]
    errors = (_first_error(errors_in, log.read_text("latin-1")) for log in logs)
    return next(filter(None, errors), "")


@lru_cache(maxsize=16)  # each violation of a run needs the same logs, which may have many errors
def _first_error(errors_in: Callable[[str], list[str]], log: str) -> str:
    return next(iter(errors_in(log)), "")


def _mismatch_symptoms(mismatch: Mismatch) -> tuple[str, ...]:
    if mismatch.failure:
        return ()
    logged = (mismatch.logged, in_transaction(mismatch.logged)) if mismatch.logged else ()
    return *logged, _data_symptom(mismatch)


def code_path(mismatch: Mismatch) -> str:
    """Name the server's code that a mismatch implicates. Several comparisons may share it."""
    return _COPIES.get(mismatch.comparison, mismatch.comparison)


def _data_symptom(mismatch: Mismatch) -> str:
    """Name the part of the data that differs. All types of key share some aspects."""
    path, type, aspect = code_path(mismatch), mismatch.type, mismatch.aspect
    is_generic = aspect in ("existence", "expiry", "type") or not type
    return f"{path} {aspect}" if is_generic else f"{path} {type} {aspect}"

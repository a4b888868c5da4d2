"""Extracts the facts by which a hunt recognizes one bug behind different violations."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, Protocol

import msgspec

from harness.account.faults import Faults
from harness.checkers.durability.reloaded_files import RELOAD_CHECK
from harness.db import TARGETS
from harness.history.differential_events import Mismatch, MismatchFound, command_family
from harness.history.events import Crashed, Events, ReplicasCompared
from harness.history.logged_errors import in_transaction, load_errors, logged_errors
from harness.history.reloads import FileReloaded
from harness.judging.violations import Violation
from harness.pipeline import CheckedRun
from harness.registry import load
from harness.violations import Rank

# Unrelated crashes share these causes.
_VAGUE_CRASH: Final = re.compile(r"SIG\w+|signal [\w ]+|exit code -?\d+|data rejected")
# Replicas and the AOF receive the same commands, so one bug shows in both.
_COPIES: Final = dict.fromkeys(("replica", "aof"), "copy")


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
        mismatch: The failed comparison, in a run of `differential`.
        script: The minimized counterexample, as lines for the database's command-line client.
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


class BugCatalogue(Protocol):
    """The documented bugs of a target's servers; the class attribute `bug_catalogue`.

    An optional method `fixes(server)` returns a release that lacks each bug, by label.
    """

    def identify(self, failure: FailureFacts) -> str:
        """Return the label of the bug that matches a failure, or an empty string."""

    def summaries(self) -> dict[str, str]:
        """Return a sentence about each bug, by label."""


def catalogue_of(target: str) -> BugCatalogue | None:
    return getattr(load(TARGETS, target), "bug_catalogue", None)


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


def crash_error(cause: str) -> str:
    """Return the cause of a crash if it identifies a bug, otherwise an empty string."""
    return "" if _VAGUE_CRASH.fullmatch(cause) else cause


def clues_of(violation: Violation, checked: CheckedRun) -> Clues:
    record, events = checked.record, checked.recorded.events
    faults = Faults.of(checked.recorded).injected()
    clues, error = Clues(), ""
    mismatches = [each.what for each in events.of(MismatchFound)]
    if violation.claim == RELOAD_CHECK:
        reloads = (e.what for e in events.of(FileReloaded) if e.what.node in violation.nodes)
        mismatches += [each.found for each in reloads if each.found]
    found = next((each for each in mismatches if _reports(violation, each)), None)
    if found is not None:
        earlier = [each.fault for each in faults if each.began < found.at]
        clues = _mismatch_clues(found, earlier)
    elif violation.claim == "copies" and violation.cause:
        clues = _divergence_clues(violation, events)
    if violation.rank == "crash":
        error = crash_error(violation.cause)
    elif found is not None:
        error = found.mismatch.logged
    elif violation.claim == "damage":
        error = _first_logged(load_errors, checked)
    elif violation.rank == "lost" or (violation.rank == "wrong" and not violation.cause):
        error = _first_logged(logged_errors, checked)
    failure = FailureFacts(
        server=record.target.version,
        check=violation.claim,
        rank=violation.rank,
        error=violation.cause if violation.rank == "crash" else error,
        quote=_crash_quote(violation, found, events),
        trigger=clues.trigger,
        fault_tags=frozenset(tag for each in faults for tag in each.facts.tags),
        settings=record.spec.options | record.target.common_settings,
        write_concern=record.spec.write_concern,
        mismatch=None if found is None else found.mismatch,
        # A script that is not minimized may contain the commands of any bug by chance.
        script=violation.reproduction if found is not None and found.last_write else [],
    )
    catalogue = catalogue_of(record.spec.target)
    bug = catalogue.identify(failure) if catalogue else ""
    # Many bugs need the same command or event, so a documented bug must not absorb the others.
    return msgspec.structs.replace(clues, error=error, bug=bug, links=() if bug else clues.links)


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


def _divergence_clues(violation: Violation, events: Events) -> Clues:
    """The key's last write is no clue, because it may have followed the divergence."""
    for event in events.of(ReplicasCompared):
        for each in event.what.differences:
            time = event.time if each.time is None else each.time
            if (each.key, time) == (violation.key, violation.start_ns) and (
                {each.node, each.primary} == {*violation.nodes}
            ):
                return Clues(symptoms=(_data_symptom(_COPIES["replica"], each.type, each.aspect),))
    return Clues()


def _first_logged(errors_in: Callable[[str], list[str]], checked: CheckedRun) -> str:
    logs = sorted(checked.run.path.glob("logs/*/*.log"))
    return next((error for log in logs for error in errors_in(log.read_text("latin-1"))), "")


def _mismatch_clues(found: MismatchFound, earlier_faults: list[str]) -> Clues:
    mismatch, links = found.mismatch, []
    path = _COPIES.get(mismatch.comparison, mismatch.comparison)
    if mismatch.failure:  # one command may cause several crashes
        return Clues(trigger=found.trigger)
    if found.trigger:
        is_pop = path == "blocked" and found.last_write.startswith("B")  # all are woken alike
        write = "a pop" if is_pop else command_family(found.last_write)
        links.append(f"{path} after {found.event or write}")
        # One faulty command may fail several kinds of comparison. DEBUG only reloads the data.
        if sum(not line.startswith(("#", "DEBUG")) for line in found.script) == 1:
            links.append(f"only {found.trigger}")
    elif found.nodes and found.trials and earlier_faults and not mismatch.logged:
        # A fault may corrupt whichever key is being written, so the symptoms vary.
        links.append(f"{mismatch.comparison} after the fault {earlier_faults[-1]}")
    symptoms: tuple[str, ...] = (_data_symptom(path, mismatch.type, mismatch.aspect),)
    if mismatch.logged:
        symptoms = mismatch.logged, in_transaction(mismatch.logged), *symptoms
    return Clues(
        trigger=found.trigger,
        links=tuple(links),
        symptoms=symptoms,
        is_minimized=bool(found.trigger or found.last_write),
    )


def _data_symptom(path: str, type: str, aspect: str) -> str:
    """Name the part of the data that differs. All types of key share some aspects."""
    is_generic = aspect in ("existence", "expiry", "type") or not type
    return f"{path} {aspect}" if is_generic else f"{path} {type} {aspect}"

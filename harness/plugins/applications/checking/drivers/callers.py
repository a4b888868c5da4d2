"""Checks that the callers of a driver (client library) recover when the database does."""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final, NamedTuple

from harness.account.attempts import Attempt, Attempts
from harness.account.outages import MIN_OUTAGE_NS, OutageFinder
from harness.account.write_outages import WriteOutages
from harness.checkers.deadlines import Deadline, max_recovery_of
from harness.checkers.findings import seconds
from harness.checkers.health.outage_figures import longest_bounds
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.results import POSSIBLE_LABEL
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.drivers.driver import calls_of, recorded_command
from harness.plugins.applications.checking.drivers.driver_effects import command_of
from harness.plugins.applications.checking.program_outages import Writes, program_outages
from harness.plugins.applications.history.application import DriverCall, DriverCalled
from harness.redis.command_table import WRITE_REFUSALS
from harness.wording.sentences import format_count

SLOW_CALL_NS: Final = MIN_OUTAGE_NS  # a call that takes this long counts as an interruption
# A caller is stuck if it still fails this long after the database recovered. A few failures prove
# nothing, because a pool may discard its broken connections one call at a time.
STUCK_NS: Final = 10 * 10**9
MIN_STUCK_CALLS: Final = 3
MAX_ERROR_CHARS: Final = 80
READS: Final = frozenset({"GET", "STRLEN"})
GUIDE: Final = "docs/guides/drivers.md#callers-that-never-recover"


def _summary_of(recorded: Recorded) -> DriverCalled:
    """Return the last batch of calls, which has the data about the whole run."""
    return next(
        (event.what for event in reversed(recorded.events.of(DriverCalled))), DriverCalled()
    )


def _succeeded(call: DriverCall) -> bool:
    return call.error is None and call.returned is not None


def _started_at(calls: Sequence[DriverCall]) -> int:
    """Return the time of the first successful reply. Until then, the driver was starting."""
    return min((call.returned or 0 for call in calls if _succeeded(call)), default=0)


def driver_attempts(recorded: Recorded) -> list[Attempt]:
    """Return the calls that write, including those that failed without reaching a server."""
    return driver_writes(recorded, ()).attempts


def driver_writes(recorded: Recorded, lost: Sequence[Pair]) -> Writes:
    """Return those attempts, and which of them sent a write that was `lost`."""
    calls, lost_commands = calls_of(recorded), set(map(command_of, lost))
    lost_calls = {
        at
        for at, call in enumerate(calls if lost else ())
        if _succeeded(call) and recorded_command(call) in lost_commands
    }
    started, omitted = _started_at(calls), _no_ops_after_refusals(calls, lost_calls)
    until = _summary_of(recorded).until or recorded.healed_at or recorded.ended_at
    attempts = {
        at: Attempt(
            max(call.called, started), ended, _succeeded(call), _key_of(call), caller=call.caller
        )
        for at, call in enumerate(calls)
        if at not in omitted
        and call.command[0] not in READS
        and (ended := until if call.returned is None else call.returned) >= started
    }
    return Writes([*attempts.values()], {attempts[at] for at in lost_calls & attempts.keys()})


def _key_of(call: DriverCall) -> str:
    return call.command[3 if call.command[0] == "EVAL" else 1]


def _no_ops_after_refusals(calls: Sequence[DriverCall], lost: Collection[int]) -> set[int]:
    """Return the scripts that changed nothing, from a refused or lost write to the key's next one.

    A server that refuses writes still reports that a lock is held, or that a queue is empty.
    """
    refused, omitted = set[str](), set[int]()
    for at, call in sorted(enumerate(calls), key=lambda each: each[1].returned or OPEN):
        if call.command[0] in READS:
            continue
        if at in lost or any(code in (call.error or "") for code in WRITE_REFUSALS):
            refused.add(_key_of(call))
        elif _succeeded(call) and _key_of(call) in refused:
            if call.command[0] == "EVAL" and not call.value:
                omitted.add(at)
            else:
                refused.remove(_key_of(call))
    return omitted


class Outage(NamedTuple):
    """An interval in which a caller's calls failed or were slow.

    Attributes:
        caller: The number of the caller.
        since: When the first failed or slow call began, in ns.
        until: The time of the next successful reply, in ns, or None if there was none.
    """

    caller: int
    since: int
    until: int | None


def outages(calls: Sequence[DriverCall]) -> Iterator[Outage]:
    """Yield the outages of each caller, in the order in which they ended.

    Calls before the first successful reply are ignored, because the driver was still starting.
    """
    started = _started_at(calls)
    attempts: dict[int, list[Attempt]] = {}
    for call in calls:
        if call.called >= started or call.returned is None:
            ended = OPEN if call.returned is None else call.returned
            attempt = Attempt(call.called, ended, _succeeded(call))
            attempts.setdefault(call.caller, []).append(attempt)
    found = [
        Outage(caller, each.since, each.recovered)
        for caller, own in attempts.items()
        for each in OutageFinder(clients="steady", end=OPEN).find(Attempts.of(own))
    ]
    yield from sorted(found, key=lambda each: each.until or OPEN)


class CallerOutages:
    """Checks that every caller gets a reply again once the database has recovered.

    It also measures how long the callers went without a reply.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        calls, summary = calls_of(recorded), _summary_of(recorded)
        if summary.until is None:
            why = "the run ended before all calls were recorded"
            return Verdict(valid=UNKNOWN, why=why, judged=False, reasons=(Reason.INCOMPLETE_RUN,))
        found = list(outages(calls))
        writes = program_outages(driver_attempts, recorded)
        verdict = _measure(calls, found, writes)
        verdict.of_application = True
        if unrecovered := [each for each in found if each.until is None]:
            named = _judge_unrecovered(
                verdict, unrecovered, calls, summary.recovered, summary.until
            )
            if verdict.headline:  # a headline about the same callers replaces their count
                uncounted = 0 if named == len(unrecovered) else len(unrecovered)
                verdict.why = "; ".join([verdict.headline, *_clauses(calls, found, uncounted)])
        if summary.client is not None:
            verdict.why += f"; the client was constructed as {summary.client}"
            verdict.evidence["client"] = summary.client
        if summary.recovered is None or verdict.valid is not False:
            return verdict
        deadline = Deadline.at_least(STUCK_NS / 1e9, max_recovery_of(recorded))
        since = min(each.since for each in unrecovered if each.caller in verdict.evidence["stuck"])
        outcome = deadline.outcome(summary.until - max(since, summary.recovered))
        verdict = deadline.apply(verdict, outcome)
        late_ns = summary.until - summary.recovered - deadline.ns
        excused = Stalls(recorded).excuse(verdict, summary.recovered, summary.until, late_ns)
        if excused.valid is not False:
            excused.headline = None  # it would blame the callers without naming the overload
        return excused


def _measure(calls: Sequence[DriverCall], found: Sequence[Outage], writes: WriteOutages) -> Verdict:
    never_recovered = sorted(each.caller for each in found if each.until is None)
    why = "; ".join(_clauses(calls, found, len(never_recovered))) or (
        f"none of the library's {_count_callers(calls)} had a call that failed or took "
        f"{SLOW_CALL_NS / 1e9:g} s or longer"
    )
    lengths = [each.until - each.since for each in found if each.until is not None]
    evidence: dict[str, Any] = {
        "longest_s": max(lengths, default=0) / 1e9,
        "never": never_recovered,
        "errors": dict(_errors(calls).most_common(5)),
        **longest_bounds(writes),
    }
    return Verdict(valid=bool(calls) or UNKNOWN, judged=False, why=why, evidence=evidence)


def _clauses(calls: Sequence[DriverCall], found: Sequence[Outage], unrecovered: int) -> list[str]:
    """Describe the outages. `unrecovered` is the number of callers to report as never recovered."""
    recovered = [(each.until - each.since, each) for each in found if each.until is not None]
    parts = []
    if recovered:
        _, longest = max(recovered)
        parts.append(
            f"{len({each.caller for _, each in recovered})} of {_count_callers(calls)} "
            f"had calls that failed or took {SLOW_CALL_NS / 1e9:g} s or longer (longest: "
            f"caller {longest.caller}, starting at {seconds(longest.since)})"
        )
    if unrecovered:
        parts.append(f"{format_count(unrecovered, 'caller')} never got a successful reply again")
    if errors := _errors(calls):
        ((commonest, _),) = errors.most_common(1)
        parts.append(
            f"{format_count(errors.total(), 'call')} failed, most often with "
            f"{commonest[:MAX_ERROR_CHARS]}{'…' if commonest[MAX_ERROR_CHARS:] else ''}"
        )
    return parts


def _count_callers(calls: Sequence[DriverCall]) -> str:
    return format_count(len({call.caller for call in calls}), "caller")


def _errors(calls: Sequence[DriverCall]) -> Counter[str]:
    return Counter(call.error for call in calls if call.error is not None)


def _judge_unrecovered(
    verdict: Verdict,
    unrecovered: Sequence[Outage],
    calls: Sequence[DriverCall],
    recovered: int | None,
    until: int,
) -> int:
    """Update the verdict for the callers whose last call did not succeed.

    Returns the number of callers that the verdict's headline is about, or 0 if it gets none.

    Args:
        recovered: When the database was found to have recovered, if it was.
        until: When the harness stopped waiting for results.
    """
    lasting = [each for each in unrecovered if until - each.since >= STUCK_NS]
    if not lasting:  # these callers had recovered from the faults, and failed as the run ended
        return 0
    verdict.evidence["guide"] = GUIDE
    callers = format_count(len(lasting), "caller")
    if recovered is None:
        verdict.valid = UNKNOWN
        verdict.headline = (
            f"{callers} did not recover, but the database may not have recovered either"
        )
        return len(lasting)
    if stuck := [each.caller for each in lasting if _is_stuck(each, calls, recovered, until)]:
        verdict.valid = False
        verdict.evidence["stuck"] = sorted(stuck)
        verdict.headline = (
            f"{format_count(len(stuck), 'caller')} got no successful reply in the "
            f"{(until - recovered) / 1e9:.1f} s after the database had recovered"
        )
        return len(stuck)
    verdict.evidence["possible"] = [
        f"{POSSIBLE_LABEL}{callers} did not recover, but made too few calls after the database "
        "had recovered; increase --rate"
    ]
    return 0


def _is_stuck(outage: Outage, calls: Sequence[DriverCall], recovered: int, until: int) -> bool:
    """Return whether a caller kept failing, or kept waiting, long after the database recovered."""
    own = [call for call in calls if call.caller == outage.caller and call.called >= outage.since]
    last = own[-1]
    ended = until if last.returned is None else last.returned
    if ended - max(last.called, recovered) >= STUCK_NS:
        return True
    failures = sum(call.called >= recovered for call in own)
    return failures >= MIN_STUCK_CALLS and ended - max(outage.since, recovered) >= STUCK_NS

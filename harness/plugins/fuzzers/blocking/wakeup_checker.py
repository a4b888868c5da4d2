"""Checks what happened to blocked, watching and tracking clients when their keys changed.

A scenario stays on one primary and on unbroken connections, so these rules hold even if failovers
or restarts lose writes. `harness.plugins.fuzzers.blocking.wakeup` explains the shadow keys.
"""

import operator
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.checkers.finding_table import Row
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.faults import FaultFacts, Tag
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.plugins.fuzzers.blocking.excuses import Excuses
from harness.plugins.fuzzers.blocking.records import (
    GROUP,
    LONG_COMMAND,
    NO_REPLY,
    TIMEOUT_SLACK_MS,
    TTL_MS,
    Acknowledgement,
    AcknowledgementResult,
    Numbered,
    Snapshot,
    Value,
    Waiter,
    WaiterResult,
    WaitResult,
    Wakeup,
    WakeupResult,
    decode,
)
from harness.plugins.fuzzers.blocking.serving import Blocked, BlockedCommand, final_states
from harness.redis.command_table import DATABASE_WRITES
from harness.redis.known_bugs import (
    DELETED_STREAM_WAKES_NOBODY,
    DELIVERY_MISSES_WATCHERS,
    FLUSH_MISSES_WATCHERS,
    OVERWRITE_WAKES_NOBODY,
    RESTORE_MISSES_WATCHERS,
    REWIND_WAKES_NOBODY,
    STALE_KEY_ABORTS_WATCH,
    STALLED_PIPELINE,
    SWAP_MISSES_TRACKING,
    WAIT_IGNORES_BLOCKED_WRITE,
    WAKEUP_RESTARTS_TIMEOUT,
    WOKEN_BY_DELETED_ENTRY,
    XGROUP_MISSES_WATCHERS,
    KnownBug,
)
from harness.violations import TYPES
from harness.wording.sentences import format_count

# These faults change the server's clock, end pauses, or move keys away and back.
INTERFERING_FAULTS: Final[tuple[Tag, ...]] = ("clock", "holds-writes", "hands-over")
# These bugs affect a single reply or its time, so the rest of the scenario can still be checked.
ISOLATED_BUGS: Final = (
    WAIT_IGNORES_BLOCKED_WRITE,
    WAKEUP_RESTARTS_TIMEOUT,
    RESTORE_MISSES_WATCHERS,
    STALE_KEY_ABORTS_WATCH,
    XGROUP_MISSES_WATCHERS,
    DELIVERY_MISSES_WATCHERS,
    SWAP_MISSES_TRACKING,
)
FIXED_REPLIES: Final = {"PING": "PONG", LONG_COMMAND: "padding"}


class WakeupViolation(NamedTuple):
    """A broken rule: the id of its type, the command concerned, and a description.

    Attributes:
        known_as: The bug that explains the violation, in the versions that have this bug.
    """

    id: str
    command: str
    detail: str
    known_as: KnownBug | None = None


class Wakeups:
    """Checks the operations `wakeup` and `acknowledgement`, given the server's name and version."""

    def __init__(self, server: str) -> None:
        self._server = server

    def check(self, recorded: Recorded, /) -> Verdict:
        findings, excuses = Findings(recorded), Excuses(self._server)
        checked = skipped = incomplete = clients = 0
        binaries = recorded.record.environment.binaries if recorded.record else None
        short_reads = binaries is not None and binaries.timings.short_reads
        for pair in recorded.pairs:
            if pair.invoke.f not in ("wakeup", "acknowledgement"):
                continue
            if pair.type != "ok":
                incomplete += 1
                continue
            faults = faults_during(recorded, pair)
            if pair.invoke.f == "wakeup":
                count = _check_wakeup(pair, faults, findings, excuses, short_reads)
            else:
                count = _check_acknowledgement(pair, faults, findings)
            checked, skipped, clients = (
                checked + bool(count),
                skipped + (not count),
                clients + count,
            )
        evidence = {"scenarios": checked, "skipped": skipped, "known_bugs": dict(excuses.counts)}
        flushes = Excuses(self._server)
        for _ in filter(_flushes_cluster, recorded.pairs):
            flushes.apply(FLUSH_MISSES_WATCHERS)  # the generator kept it out of transactions
        if flushes.counts:
            evidence["avoided_bugs"] = dict(flushes.counts)
        if findings:
            return findings.verdict(evidence)
        if not checked:
            why = "no scenario with waiting clients was completed without a fault's interference"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"{format_count(clients, 'waiting client')} in {format_count(checked, 'scenario')} "
            f"got the correct replies{excuses.describe()}"
        )
        if skipped:
            why += f"; faults interfered with {format_count(skipped, 'other scenario')}"
        if incomplete:
            why += f"; {format_count(incomplete, 'scenario')} did not complete"
        return Verdict(valid=True, why=why, evidence=evidence)


def _flushes_cluster(pair: Pair) -> bool:
    if pair.invoke.f != "wakeup" or pair.type != "ok" or "FLUSH" not in str(pair.invoke.value):
        return False
    return (
        "SELECT 1" not in decode(pair, Wakeup, WakeupResult)[0].setup
    )  # a cluster has one database


def faults_during(recorded: Recorded, pair: Pair) -> list[FaultFacts]:
    """Return the facts about the faults that overlap a completed operation."""
    assert pair.done is not None
    faults = Faults.of(recorded, with_skipped=True)  # a skipped fault may have sent commands
    return [each.facts for each in faults.possibly_active(pair.invoke.time, pair.done.time)]


def report(
    findings: Findings, pair: Pair, found: WakeupViolation, node: str, rows: list[Row]
) -> None:
    """Add the violation of a scenario. Hunts group violations by the kind of their command."""
    name = found.command.partition(" ")[0]
    cause = "blocking pop" if name.startswith("B") else name
    number = Numbered(*pair.value).number
    findings.report(
        TYPES[found.id],
        [(pair, f"scenario {number}")],
        nodes=[node],
        more=rows,
        cause=cause,
        command=found.command,
        detail=found.detail,
    )


def _check_wakeup(
    pair: Pair, faults: list[FaultFacts], findings: Findings, excuses: Excuses, short_reads: bool
) -> int:
    """Report a scenario's first violation, which often causes more; return the checked clients."""
    scenario, result = decode(pair, Wakeup, WakeupResult)
    # Any fault may withhold the replies of a single connection.
    lacks_reply = NO_REPLY in str(pair.value)
    if any(lacks_reply or fault.has(*INTERFERING_FAULTS) for fault in faults):
        return 0
    for found in WakeupRules(scenario, result, short_reads=short_reads).violations():
        if not excuses.apply(found.known_as):
            report(findings, pair, found, result.node, _rows(pair, scenario, result))
            break
        if found.known_as not in ISOLATED_BUGS:
            break
    return len(scenario.waiters)


def _check_acknowledgement(pair: Pair, faults: list[FaultFacts], findings: Findings) -> int:
    """Report a scenario's violations, and return the number of checked clients."""
    if faults:  # a node that restarts or reopens its append-only file revokes acknowledgements
        return 0
    scenario, result = decode(pair, Acknowledgement, AcknowledgementResult)
    for command, seen in zip(scenario.waits, result.waits, strict=True):
        if problem := wait_problem(command, seen):
            found = WakeupViolation(
                "wrong-acknowledgements", command, f"returned {seen.reply}, {problem}"
            )
            report(findings, pair, found, result.node, [])
    return len(scenario.waits)


def wait_problem(command: str, seen: WaitResult) -> str | None:
    """Return what is wrong with the reply to a WAIT or WAITAOF, if anything."""
    *required, timeout_ms = map(int, command.split()[1:])
    if seen.reply == "-ERR" and command.startswith("WAITAOF 1"):  # there is no append-only file
        return None
    counts, recounted = (r if isinstance(r, list) else [r] for r in (seen.reply, seen.recounted))
    if any([*map(type, each)] != [int] * len(required) for each in (counts, recounted)):
        return f"and then {seen.recounted}; expected {format_count(len(required), 'integer')}"
    if counts[-1] > seen.max_acks:
        return f"although at most {format_count(seen.max_acks, 'replica')} had the write"
    if any(map(operator.gt, counts, recounted, strict=False)):
        return f"but only {seen.recounted} for the same write directly afterwards"
    if (
        any(map(operator.lt, counts, required, strict=False))
        and seen.took_ms < timeout_ms - TIMEOUT_SLACK_MS
    ):
        return f"fewer than required, after only {seen.took_ms} ms"
    return None


class WakeupRules:
    """Finds the violations in one scenario.

    With `short_reads`, the simulator may have split any command, and not only `LONG_COMMAND`.
    """

    def __init__(
        self, scenario: Wakeup, result: WakeupResult, *, short_reads: bool = False
    ) -> None:
        self._short_reads = short_reads
        self._scenario = scenario
        self._result = result
        self._initial = {k: v for k, v in result.before.items() if k not in scenario.stale}
        self._clients = list(zip(scenario.waiters, result.waiters, strict=True))
        self._names = {command.partition(" ")[0] for command in scenario.change}
        events = [
            f"{', '.join(keys)} expired{when}"
            for keys, when in ((scenario.stale, " beforehand"), (scenario.expiring, ""))
            if keys
        ]
        self._after = f"after [{'; '.join([*events, *scenario.change])}]"

    def violations(self) -> Iterator[WakeupViolation]:
        yield from self._check_pause()
        for command, (reply, shadow) in zip(
            self._scenario.change, self._result.replies, strict=True
        ):
            if str(reply).lower() != str(shadow).lower():  # shadow keys are in upper case
                detail = f"returned {reply} instead of {shadow} {self._after}"
                # The pause blocked the writer at the shadow's command, which precedes this one.
                may_stall = self._short_reads and self._scenario.pause == "primary"
                bug = STALLED_PIPELINE if may_stall and reply == NO_REPLY else None
                yield WakeupViolation("wakeup-wrong-result", command, detail, bug)
        for waiter, seen in self._clients:
            if waiter.blocks:
                yield from self._check_blocked(waiter, seen)
                yield from self._check_pipelined(waiter, seen)
        yield from self._check_service()
        for waiter, seen in self._clients:
            if not waiter.blocks:
                check = self._check_watch if waiter.name == "WATCH" else self._check_tracking
                yield from check(waiter, seen)
        yield from self._check_replica()

    def _check_pause(self) -> Iterator[WakeupViolation]:
        result, expiring = self._result, self._scenario.expiring
        if result.paused is None:
            return
        expected = {
            key: replace(value, volatile=key in expiring)
            for key, value in self._initial.items()
            if key in result.paused or key not in expiring
        }
        if result.paused != expected:
            detail = f"let keys change {self._after}: {_difference(result.paused, expected)}"
            yield WakeupViolation("write-during-pause", "CLIENT PAUSE WRITE", detail)
        elif result.expired_in_pause:
            yield WakeupViolation(
                "write-during-pause", "CLIENT PAUSE WRITE", "let expired keys be deleted"
            )

    # --- blocked clients

    def _check_blocked(self, waiter: Waiter, seen: WaiterResult) -> Iterator[WakeupViolation]:
        result, reply, timeout_ms = self._result, seen.replies[0], waiter.timeout_ms
        earliest, latest = (time + timeout_ms for time in seen.arrived)
        waited_for_change = seen.released or (reply is None and result.changed[1] < earliest)
        due = next(BlockedCommand(waiter, self._initial).outcomes(result.after), None)
        if waited_for_change and due:
            detail = f"remained blocked {self._after}"
            yield WakeupViolation(
                "client-left-blocked", waiter.command, detail, self._wakeup_bug(waiter, due[0])
            )
        if timeout_ms and seen.ended[0] >= latest + TIMEOUT_SLACK_MS:
            detail = f"was still blocked {seen.ended[0] - latest} ms past its timeout {self._after}"
            yield WakeupViolation(
                "wrong-blocking-timeout", waiter.command, detail, WAKEUP_RESTARTS_TIMEOUT
            )
        if isinstance(reply, list) and any(isinstance(r, list) and r[1:] == [[]] for r in reply):
            detail = f"returned a stream without entries {self._after}"
            yield WakeupViolation(
                "wakeup-wrong-result", waiter.command, detail, WOKEN_BY_DELETED_ENTRY
            )
        if seen.released:
            if reply != (None if self._scenario.release == "TIMEOUT" else "-UNBLOCKED"):
                detail = f"returned {reply} after CLIENT UNBLOCK {self._scenario.release}"
                yield WakeupViolation("wakeup-wrong-result", waiter.command, detail)
        elif reply is None and (not timeout_ms or seen.ended[1] < earliest - TIMEOUT_SLACK_MS):
            detail = f"returned nil before its timeout {self._after}"
            yield WakeupViolation("wrong-blocking-timeout", waiter.command, detail)

    def _wakeup_bug(self, waiter: Waiter, due_reply: Any) -> KnownBug | None:
        """Return the known bug that may have withheld a reply from a blocked client."""
        if waiter.name == "XREADGROUP":
            if due_reply == "-NOGROUP":
                return (
                    None
                    if self._names == {"XGROUP"} and not self._scenario.expiring
                    else DELETED_STREAM_WAKES_NOBODY
                )
            rewinds = {f"XGROUP SETID {key} {GROUP} 0" for key, _ in due_reply}
            return REWIND_WAKES_NOBODY if rewinds & {*self._scenario.change} else None
        # STORE may have replaced a value that the change itself wrote.
        overwrites = any(re.search(r"(?<!^RE)STORE", each) for each in self._scenario.change[1:])
        return OVERWRITE_WAKES_NOBODY if overwrites else None

    def _check_pipelined(self, waiter: Waiter, seen: WaiterResult) -> Iterator[WakeupViolation]:
        reply, max_acks = seen.replies[-1], self._result.max_acks
        if reply == NO_REPLY or reply != FIXED_REPLIES.get(waiter.then, reply):
            detail = f"was unblocked {self._after}, and its pipeline got {seen.replies}"
            may_be_split = waiter.then == LONG_COMMAND or self._short_reads
            bug = STALLED_PIPELINE if may_be_split and seen.replies[1:] == [NO_REPLY] else None
            yield WakeupViolation("wakeup-wrong-result", waiter.command, detail, bug)
        elif waiter.then.startswith("WAIT") and max_acks is not None and _has_data(seen):
            acks = reply[-1] if isinstance(reply, list) else reply
            if isinstance(acks, int) and acks > max_acks:
                detail = (
                    f"returned {reply} after {waiter.command} was served, although at most "
                    f"{format_count(max_acks, 'replica')} had that write"
                )
                yield WakeupViolation(
                    "wrong-acknowledgements", waiter.then, detail, WAIT_IGNORES_BLOCKED_WRITE
                )

    def _check_service(self) -> Iterator[WakeupViolation]:
        """Check that the replies and the final keys result from serving the clients in turn."""
        result = self._result
        clients = [
            Blocked(BlockedCommand(waiter, self._initial), () if seen.released else seen.replies)
            for waiter, seen in self._clients
            if waiter.blocks and not self._left_without_service(waiter, seen)
        ]
        if result.after in final_states(result.shadow, clients, fair=True):
            return
        served = [(each.command.waiter.command, each.replies) for each in clients if each.replies]
        states = list(final_states(result.shadow, clients, fair=False))
        if result.after in states:
            problem = "clients were not served in order of arrival"
        elif states:
            problem = _difference(result.after, states[0])
        else:
            problem = "no order of service explains the replies"
        command = served[0][0] if served else next(iter(self._scenario.change), "PEXPIREAT")
        replies = "".join(f"; {command} returned {replies[0]}" for command, replies in served)
        detail = f"had a wrong outcome {self._after}: {problem}{replies}"
        yield WakeupViolation("wakeup-wrong-result", command, detail)

    def _left_without_service(self, waiter: Waiter, seen: WaiterResult) -> bool:
        """Return whether a client timed out, or lost its stream by expiry before the change."""
        lost_stream = waiter.name == "XREADGROUP" and {*waiter.keys} & {*self._scenario.expiring}
        endings = (None, "-NOGROUP", "-UNBLOCKED") if lost_stream else (None,)
        return not seen.released and seen.replies[0] in endings

    def _check_replica(self) -> Iterator[WakeupViolation]:
        result = self._result
        if result.replica is not None and result.replica != result.after:
            served = (w.command for w, seen in self._clients if w.blocks and _has_data(seen))
            difference = _difference(result.replica, result.after)
            detail = f"was served {self._after}, but on a replica {difference}"
            yield WakeupViolation("wakeup-not-replicated", next(served, "RPUSH"), detail)

    # --- watching and tracking clients

    def _has_changed(self, key: str) -> bool:
        """Return whether a key has certainly changed. Consumer groups do not count."""
        values = (
            keys.get(key) for keys in (self._initial, self._result.shadow, self._result.after)
        )
        return len({value and (value.type, value.items, value.volatile) for value in values}) > 1

    def _may_have_changed(self, key: str) -> bool:
        """Return whether a command may have written a key, although its value is the same."""
        scenario = self._scenario
        for waiter, seen in self._clients:
            was_served = waiter.blocks and not seen.released
            if was_served and (key in waiter.keys or key[1:] in waiter.then):
                return True
        if len(scenario.change) == 1 and key not in self._initial:
            return False
        return bool(self._names & DATABASE_WRITES) or any(key[1:] in c for c in scenario.change)

    def _check_watch(self, waiter: Waiter, seen: WaiterResult) -> Iterator[WakeupViolation]:
        lasting = [key for key in waiter.keys if key not in self._scenario.expiring]
        expires = lasting != waiter.keys
        must_abort = any(map(self._has_changed, lasting)) or (expires and seen.ended[0] > TTL_MS)
        may_abort = any(map(self._may_have_changed, lasting)) or (
            expires and seen.ended[1] >= TTL_MS
        )
        context = f"in database {waiter.db} {self._after}"
        if seen.replies != [None] and must_abort:
            detail = f"did not abort EXEC {context}"
            yield WakeupViolation(
                "change-not-noticed", waiter.command, detail, self._restore_bug(waiter)
            )
        elif seen.replies == [None] and not (must_abort or may_abort):
            detail = f"aborted EXEC {context}, although no watched key had changed"
            bug = STALE_KEY_ABORTS_WATCH if {*waiter.keys} & {*self._scenario.stale} else None
            yield WakeupViolation("wakeup-wrong-result", waiter.command, detail, bug)
        elif seen.replies != [None] and any(
            self._initial.get(key) != self._result.after.get(key) for key in lasting
        ):
            detail = f"did not abort EXEC {context}, although a consumer group had changed"
            bug = XGROUP_MISSES_WATCHERS if "XGROUP" in self._names else None
            served = {w.name for w, result in self._clients if w.blocks and _has_data(result)}
            if bug is None and "XREADGROUP" in self._names | served:
                bug = DELIVERY_MISSES_WATCHERS
            yield WakeupViolation("change-not-noticed", waiter.command, detail, bug)

    def _restore_bug(self, waiter: Waiter) -> KnownBug | None:
        """Return the known bug if RESTORE replaced a watched key that may have been expired."""
        scenario = self._scenario
        replaced = {c.split()[1] for c in scenario.change if re.match("RESTORE .* REPLACE", c)}
        expired = {key[1:] for key in (*scenario.stale, *scenario.expiring)}
        return RESTORE_MISSES_WATCHERS if replaced & expired & {*waiter.command.split()} else None

    def _check_tracking(self, waiter: Waiter, seen: WaiterResult) -> Iterator[WakeupViolation]:
        bug = SWAP_MISSES_TRACKING if "SWAPDB" in self._names else None
        for key in waiter.keys:
            if self._has_changed(key) and key[1:] not in seen.replies:
                detail = f"sent no invalidation of {key} {self._after}"
                yield WakeupViolation("change-not-noticed", "CLIENT TRACKING", detail, bug)


def _has_data(seen: WaiterResult) -> bool:
    return seen.replies[0] is not None and not str(seen.replies[0]).startswith("-")


def _describe(value: Value | None) -> str:
    if value is None:
        return "absent"
    group = f" (delivered {value.delivered}, {value.pending} pending)" if value.delivered else ""
    ttl = " with a TTL" if value.volatile else ""
    return f"the {value.type} [{' '.join(value.items)}]{group}{ttl}"


def _difference(seen: Snapshot, expected: Snapshot) -> str:
    key = min(key for key in seen | expected if seen.get(key) != expected.get(key))
    return f"{key} is {_describe(seen.get(key))} instead of {_describe(expected.get(key))}"


def _rows(pair: Pair, scenario: Wakeup, result: WakeupResult) -> list[Row]:
    """Return the steps of a scenario for the report."""
    steps: list[tuple[str, str, Any]] = [("setup", "; ".join(scenario.setup), "")]
    for waiter, seen in zip(scenario.waiters, result.waiters, strict=True):
        sent = "; ".join(waiter.pipeline)
        outcome = "remained blocked" if seen.released else seen.replies
        steps.append((f"client in database {waiter.db}", sent, outcome))
    writer = f"writer in database {scenario.db} ({scenario.form})"
    steps.append((writer, "; ".join(scenario.change), [reply for reply, _ in result.replies]))
    begin_s, end_s = pair.invoke.time / 1e9, (pair.done or pair.invoke).time / 1e9
    return [
        Row(begin_s=begin_s, end_s=end_s, who=who, what=what, outcome=str(outcome))
        for who, what, outcome in steps
    ]

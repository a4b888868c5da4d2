"""Checks that no server stops answering while no fault is active."""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.intervals import long_gaps
from harness.account.primaries import Primaries
from harness.checkers.deadlines import Deadline, max_recovery_of, with_late_recovery
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.columns import OPEN
from harness.history.event_types.observations import StallsSeen
from harness.history.events import ProcessEnded, ReplicasCompared
from harness.history.operations import DRIVER_TIMED_OUT, Op
from harness.history.recorded import Recorded
from harness.history.table import OperationTable
from harness.wording.sentences import format_count

MIN_HANG_NS: Final = 5 * 10**9
# A node may have served during a longer gap between two requests.
MAX_GAP_NS: Final = 10**9
# A single request can be slow, or wait for a lock, on a server that is alive.
MIN_TIMEOUTS: Final = 3
# Shorter timeouts also occur on a server that is only slow.
MIN_TIMEOUT_S: Final = 1
MIN_WAIT_NS: Final = MIN_TIMEOUT_S * 750_000_000  # a driver gets only four fifths of the timeout
TIMEOUT: Final = re.compile(r"timed?.?out|deadline", re.IGNORECASE)
# Elsewhere, a supervisor may restart a server before the harness has noticed its exit.
UNSUPERVISED_ENVIRONMENTS: Final = frozenset({"local", "netns", "simulated"})


class Silence(NamedTuple):
    """An interval in which a node was queried continually and never answered. Times are in ns.

    Attributes:
        alive_at: When the node was last known to serve.
        is_proven: Whether a request waited for `MIN_WAIT_NS`, and the driver program was alive.
        role_at: When the node next reported its role, if role queries showed the silence.
        asked_at: When the last unanswered request was sent.
    """

    node: str
    alive_at: int
    since: int
    until: int
    timeouts: int = MIN_TIMEOUTS
    is_proven: bool = True
    role_at: int | None = None
    asked_at: int = 0


class Responsive:
    """Finds a running node that served, and then answered nothing for `MIN_HANG_NS`.

    No fault may be active from the node's last reply on. A node that has not served since a fault
    is still recovering, which the check `recovers` covers. A hang that ends by itself is only
    reported, unless it also exceeds --max-recovery.
    """

    @staticmethod
    def applies_to(recorded: Recorded) -> bool:
        """Return whether the run can exclude other causes of a silence.

        It must have measured its own stalls, unless it simulated real servers, where nothing
        stalls. An application can block its server with its own commands, and users of existing
        servers may inject faults that the history lacks.
        """
        record = recorded.record
        if record is None or record.spec.is_recorded:
            return False
        if record.environment.binaries is not None:
            return True
        return bool(recorded.events.of(StallsSeen)) and record.environment.environment != "external"

    def check(self, recorded: Recorded, /) -> Verdict:
        all_exits = [event.what for event in recorded.events.of(ProcessEnded)]
        stalls, verdicts, recovered = Stalls(recorded), [], []
        limit_s = max_recovery_of(recorded)
        deadline = Deadline.at_least(MIN_HANG_NS / 1e9, limit_s)
        requests = _unanswered_requests(recorded) if _may_have_hung(recorded) else ()
        for each in (*requests, *_unanswered_role_queries(recorded)):
            until = min(each.until, _fault_free_until(recorded, each.alive_at))
            is_hang = until - each.since >= MIN_HANG_NS and each.timeouts >= MIN_TIMEOUTS
            exits = [ended.at for ended in all_exits if ended.process == each.node]
            if not is_hang or any(_was_down(each, at, recorded) for at in exits):
                continue
            may_have_exited = any(_may_have_been_exiting(each, at, recorded) for at in exits if at)
            latest = each.since + deadline.ns if limit_s else recorded.ended_at
            has_ended = not may_have_exited and _ended_by_itself(each, latest, recorded)
            outcome = deadline.outcome(until - each.since, has_ended=has_ended)
            if outcome is True or (has_ended and not limit_s):
                recovered.append(each)
                continue
            verdict = _verdict_on(each._replace(until=until), deadline, outcome, recorded)
            if may_have_exited:
                why = f"{verdict.why}; its unexpected exit may explain this"
                verdict = replace(verdict, valid=UNKNOWN, why=why)
            verdicts.append(stalls.excuse(verdict, each.since, until))
        passed = _passed(recovered, deadline)
        return min(verdicts, key=lambda each: each.valid is not False, default=passed)


def _passed(recovered: Sequence[Silence], deadline: Deadline) -> Verdict:
    why = f"no node was silent for {deadline.seconds:g} s while no fault was active"
    if not recovered:
        return Verdict(valid=True, why=why)
    longest = max(recovered, key=lambda each: each.until - each.since)
    lasted_ns = longest.until - longest.since
    why = (
        f"{longest.node} answered no request in time for {lasted_ns / 1e9:.1f} s from "
        f"{longest.since / 1e9:.1f} s, although no fault was active, and then recovered by itself"
    )
    if others := {each.node for each in recovered} - {longest.node}:
        why += f", as did {format_count(len(others), 'other node')}"
    return with_late_recovery(Verdict(valid=True, why=why), lasted_ns)


def _ended_by_itself(hang: Silence, latest: int, recorded: Recorded) -> bool:
    """Return whether a node served again by `latest`, without help.

    A fault such as a restart may help, and so may the node's demotion or the end of the load.
    """
    limit = min(latest, _fault_free_until(recorded, hang.alive_at))
    stopped_at = recorded.clients_stopped_at
    if hang.role_at is None and hang.asked_at <= stopped_at <= hang.until + MAX_GAP_NS:
        limit = min(limit, stopped_at)
    if (demoted_at := _demotion_that_ended(hang, recorded)) is None or demoted_at > limit:
        return _served_again_by(limit, hang, recorded)
    # A paused primary resumes in its old role, before it learns of its successor.
    reports = Primaries.of(recorded).reported(hang.node, "primary")
    has_resumed = any(hang.until <= since <= limit for since, _ in reports)
    return has_resumed or _served_again_by(demoted_at, hang, recorded)


def _demotion_that_ended(hang: Silence, recorded: Recorded) -> int | None:
    """Return when a silent primary was replaced, unless its silence evidently outlasted that."""
    since = max(hang.since, hang.asked_at - MAX_GAP_NS)
    failovers = Primaries.of(recorded).failovers if hang.asked_at else ()
    return next((f.time for f in failovers if f.old == hang.node and f.time >= since), None)


def _served_again_by(limit: int, hang: Silence, recorded: Recorded) -> bool:
    if hang.role_at is not None:
        return hang.role_at <= limit
    # After the clients have stopped, only the comparison of the replicas may query the node.
    return _has_served(hang.node, recorded.table.between("ended", hang.until, limit)) or any(
        hang.until <= event.time <= limit and event.what.error is None
        for event in recorded.events.of(ReplicasCompared)
        if hang.node in (event.what.primary, *event.what.replicas)
    )


def _has_served(node: str, operations: OperationTable) -> bool:
    served = (p.outcome for p in operations.succeeded())
    return any(done.node == node and not _is_empty_poll(done) for done in served)


def _was_down(hang: Silence, exited_at: int | None, recorded: Recorded) -> bool:
    """Return whether a node exited before its silence became a hang, and had not served since.

    An exit at an unknown time may precede any silence.
    """
    if exited_at is None:
        return True
    meanwhile = recorded.table.between("began", exited_at).between("ended", high=hang.since)
    return exited_at < hang.since + MIN_HANG_NS and not _has_served(hang.node, meanwhile)


def _may_have_been_exiting(hang: Silence, exited_at: int, recorded: Recorded) -> bool:
    """Return whether an exit that was noticed later may have begun during a silence.

    A process may take long to exit, for example while it dumps core.
    """
    if exited_at < hang.since:
        return False
    environment = recorded.record and recorded.record.environment.environment
    is_timely = environment in UNSUPERVISED_ENVIRONMENTS
    return not (is_timely and _served_again_by(exited_at, hang, recorded))


def _verdict_on(hang: Silence, deadline: Deadline, outcome: Valid, recorded: Recorded) -> Verdict:
    why = (
        f"{hang.node} answered no request in time from {hang.since / 1e9:.1f} s to "
        f"{hang.until / 1e9:.1f} s, although no fault was active"
    )
    if (demoted_at := _demotion_that_ended(hang, recorded)) and demoted_at <= hang.until:
        why += "; the timeouts ended only when it was replaced as the primary"
    evidence = {"node": hang.node, "from": hang.since, "to": hang.until}
    verdict = deadline.apply(Verdict(valid=False, why=why, evidence=evidence), outcome)
    if hang.is_proven:
        return verdict
    why = (
        f"{verdict.why}; to rule out a slow server and a hung client, use a --timeout of at least "
        f"{MIN_TIMEOUT_S} s, and a driver program that applies it"
    )
    return replace(verdict, valid=UNKNOWN, why=why)


def _fault_free_until(recorded: Recorded, time: int) -> int:
    """Return the start of the first fault that was not over by `time`."""
    return Faults.of(recorded).where(lambda each: each.possibly_until > time).first_began()


def _is_empty_poll(done: Op) -> bool:
    """Return whether an operation is a poll of a watch that also succeeds if the server hangs."""
    return done.f == "poll" and isinstance(done.value, list) and done.value[1:] == [[]]


def _may_have_hung(recorded: Recorded) -> bool:
    """Return False if the times of successes rule out a hang, which saves decoding every request.

    A hang needs a long gap after a node's success that begins fault-free and contains timeouts.
    """
    timeouts = recorded.table.with_error(TIMEOUT.search)
    if len(timeouts) < MIN_TIMEOUTS:
        return False
    for node, served in recorded.table.succeeded().groups(lambda p: p.outcome.node).items():
        if not node or any(p.outcome.f == "poll" for p in served.examples()):
            return True  # only the individual requests show which node was alive
        times = served.sorted_by("ended").column("ended")
        for since, until in long_gaps(times, times[0], recorded.ended_at, MIN_HANG_NS):
            is_fault_free = _fault_free_until(recorded, since) - since >= MIN_HANG_NS
            if is_fault_free and timeouts.between("ended", since, until):
                return True
    return False


def _unanswered_requests(recorded: Recorded) -> Iterator[Silence]:
    """Yield each node's series of timeouts that follow a success."""
    workers = recorded.record.spec.concurrency if recorded.record else 1
    node_of: dict[int, str | None] = {}  # by worker, because a failure to connect names no node
    alive_at: dict[str, int] = {}
    replied_at: dict[str, int] = {}
    silences: dict[str, Silence] = {}
    completed = recorded.table.sorted_by("ret")
    for invoke, done in ((p.invoke, p.done) for p in completed if p.done is not None):
        worker, error = int(invoke.process) % workers, done.error or ""
        node = node_of[worker] = done.node or invoke.node or node_of.get(worker)
        if node is None or _is_empty_poll(done):
            continue
        timed_out = done.type != "ok" and TIMEOUT.search(error)
        if node in silences and (not timed_out or invoke.time > silences[node].until + MAX_GAP_NS):
            yield silences.pop(node)
        if not timed_out:
            replied_at[node] = done.time
            if done.type == "ok":
                alive_at[node] = invoke.time
        elif node in alive_at:
            since = max(invoke.time, replied_at[node])
            is_proof = done.time - invoke.time >= MIN_WAIT_NS and DRIVER_TIMED_OUT not in error
            known = silences.get(node) or Silence(node, alive_at[node], since, since, 0, False)
            silences[node] = known._replace(
                until=done.time,
                asked_at=max(known.asked_at, invoke.time),
                timeouts=known.timeouts + 1,
                is_proven=known.is_proven or is_proof,
            )
    yield from silences.values()


def _unanswered_role_queries(recorded: Recorded) -> Iterator[Silence]:
    """Yield the intervals in which a replica, which may have no clients, reported no role."""
    for each in Primaries.of(recorded).silences("replica"):
        end = None if each.until == OPEN else each.until
        # Roles are polled, so the last reply came somewhat before the change.
        alive_at, until = each.since - MAX_GAP_NS, end or recorded.healed_at or 0
        yield Silence(each.node, alive_at, each.since, until, role_at=end)

"""The rules about votes, epochs and candidates that elections in Redis and Valkey follow.

They need the states that a simulated run observes. See docs/design/failover-rules.md for their
sources.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.primary_changes import Change, PrimaryChanges
from harness.checkers.replication.failover_promises import (
    RETRANSMISSION_NS,
    Evaluation,
    cluster_tick_ms,
    disturbs,
    silence_end,
)
from harness.history.event_types.global_invariants import (
    ConfigurationSeen,
    GlobalViolation,
    PromotionSeen,
    ReplicationObserved,
    VoteSeen,
)
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded

ONE_VOTE: Final = "one-vote"
NEWER_EPOCH: Final = "newer-epoch"
BEST_REPLICA: Final = "best-replica"
# How long a replica must have been ahead for its voters to know. Once the primary is objectively
# down, Sentinels query each replica whose last reply is older than a second.
CLUSTER_LEAD_MS: Final = 250
SENTINEL_LEAD_MS: Final = 1500
RANK_DELAY_MS: Final = 1000  # a cluster replica waits this long for each replica that is ahead
FULL_DELAY_TIMEOUT_MS: Final = 15_000  # below this node timeout, Valkey 9 scales that wait down
HEALTHY_FOR_NS: Final = 10_000_000_000  # monitors distrust a replica that was recently silent


def evaluate_elections(recorded: Recorded) -> Iterator[Evaluation]:
    observed = [each.what for each in recorded.events.of(ReplicationObserved)]
    yield from _votes([vote for each in observed for vote in each.votes], recorded)
    yield from _epochs([seen for each in observed for seen in each.configurations], recorded)
    for promotion in (seen for each in observed for seen in each.promotions):
        yield from _candidates(promotion, recorded)


def _votes(votes: Sequence[VoteSeen], recorded: Recorded) -> Iterator[Evaluation]:
    first: dict[tuple[str, int], VoteSeen] = {}
    for vote in votes:
        if any(_may_erase_configuration(each, vote.voter) for each in Faults.of(recorded)):
            continue
        violation, earlier = None, first.setdefault((vote.voter, vote.epoch), vote)
        if earlier.candidate != vote.candidate:
            what = (
                f"{vote.voter} voted for both {earlier.candidate} and {vote.candidate} in epoch "
                f"{vote.epoch}"
            )
            time = _start_of_epoch(vote.epoch, recorded)
            violation = GlobalViolation(rule=ONE_VOTE, process=vote.voter, time=time, what=what)
        yield Evaluation(ONE_VOTE, violation)


def _may_erase_configuration(fault: FaultSpan, process: str) -> bool:
    is_reset = fault.facts.has("reshards") and fault.facts.has("reconfigures")
    may_erase = is_reset or fault.facts.has("alters-files") or fault.facts.is_opaque
    return may_erase and (disturbs(fault, process) or fault.details.get("process") == process)


def _start_of_epoch(epoch: int, recorded: Recorded) -> int:
    roles = Primaries.of(recorded).roles
    return min((each.since for each in roles if each.epoch >= epoch), default=recorded.ended_at)


def _epochs(views: Sequence[ConfigurationSeen], recorded: Recorded) -> Iterator[Evaluation]:
    last: dict[tuple[str, str], ConfigurationSeen] = {}
    for view in views:
        before, last[view.observer, view.subject] = last.get((view.observer, view.subject)), view
        if before is None or before.primary == view.primary:
            continue
        faults = Faults.of(recorded)
        # An operator's CLUSTER SETSLOT ignores epochs. A restart may precede the saving of a view.
        if faults.tagged("reshards").possibly_active(0, view.time) or any(
            disturbs(each, view.observer) and not each.facts.keeps_memory
            for each in faults.possibly_active(view.since, view.time)
        ):
            continue
        violation = None
        if view.epoch < before.epoch:
            what = (
                f"{view.observer} replaced {before.primary} (epoch {before.epoch}) with "
                f"{view.primary} (epoch {view.epoch}) as the primary of {view.subject}"
            )
            violation = GlobalViolation(
                rule=NEWER_EPOCH,
                process=view.observer,
                time=view.time,
                what=what,
                primaries=(before.primary, view.primary),
            )
        yield Evaluation(NEWER_EPOCH, violation)


def _candidates(promotion: PromotionSeen, recorded: Recorded) -> Iterator[Evaluation]:
    winner, time = promotion.promoted, promotion.time
    changes = (each for each in PrimaryChanges.of(recorded).changes if each.new == winner.node)
    change = min(changes, key=lambda each: abs(each.latest - time), default=None)
    if change is None or change.request is not None or winner.offset < 0:
        return
    recent = Faults.of(recorded).possibly_active(time - HEALTHY_FOR_NS, time)
    if recent.where(lambda each: each.facts.moves_primary or each.facts.has("reshards")):
        return
    timeouts = _values("cluster-node-timeout", recorded)
    if timeouts and _rank_delay_ms(min(map(int, timeouts)), recorded) < cluster_tick_ms(recorded):
        return  # replicas of different ranks may begin their elections in either order
    rivals = [
        each
        for each in promotion.others
        if (each.role, each.history, each.priority) == ("replica", winner.history, winner.priority)
        if each.node != change.old  # it may have become a replica before the promotion was seen
        if "yes" not in _values("cluster-replica-no-failover", recorded, each.node)
        if _is_fair_to(
            each.node if each.offset >= winner.offset else winner.node, change, recent, recorded
        )
    ]
    lead_ms = CLUSTER_LEAD_MS if timeouts else SENTINEL_LEAD_MS
    violation = None
    if better := next((each for each in rivals if (each.ahead_ms or 0) >= lead_ms), None):
        what = (
            f"{change} promoted a replica at offset {winner.offset:,}, although the healthy "
            f"replica {better.node} was at offset {better.offset:,}; a correct election can "
            "also end so, if its messages or its view of the offsets were delayed"
        )
        violation = GlobalViolation(rule=BEST_REPLICA, process=winner.node, time=time, what=what)
    if rivals:
        yield Evaluation(BEST_REPLICA, violation)


def _values(name: str, recorded: Recorded, node: str | None = None) -> list[str]:
    """Return the values of a setting on one node, or on all nodes."""
    return [
        each.value
        for each in (recorded.record.target.settings if recorded.record else ())
        if each.name == name and (node is None or not each.nodes or node in each.nodes)
    ]


def _rank_delay_ms(node_timeout_ms: int, recorded: Recorded) -> int:
    """Return the shortest wait for each rank among the servers that a run used."""
    binaries = recorded.record and recorded.record.environment.binaries
    versions = binaries.versions_by_sha256.values() if binaries else ()
    majors = (re.match(r"(?i)valkey (\d+)", each) for each in versions)
    if not any(each and int(each[1]) >= 9 for each in majors):
        return RANK_DELAY_MS
    return min(RANK_DELAY_MS, RANK_DELAY_MS * node_timeout_ms // FULL_DELAY_TIMEOUT_MS)


def _is_fair_to(better: str, change: Change, recent: Faults, recorded: Recorded) -> bool:
    """Return whether no recent fault can have kept the better replica from winning an election."""
    nodes = set(recorded.record.nodes if recorded.record else ())
    # Faults that hit a node's host also hit the Sentinel on that host.
    irrelevant = {change.old} | (_unable_to_promote(change, recent) - nodes)
    for fault in recent:
        victims, links = fault.victims - irrelevant, fault.blocked_process_links
        if not disturbs(fault, None):
            # A Sentinel chooses without waiting for the replies to its latest queries, so even a
            # short delay can make it use an offset that is seconds old.
            if better in victims or victims - nodes:
                return False
            continue
        if victims or not (links or fault.victims):
            return False
        # A link to the winner may have held back a promotion that was decided much earlier.
        is_holding = silence_end(fault, recorded) + RETRANSMISSION_NS >= change.earliest
        needed = {better, change.new} if is_holding else {better}
        for link in links:
            if irrelevant.isdisjoint(link) and (nodes.issuperset(link) or needed & {*link}):
                return False
    return True


def _unable_to_promote(change: Change, faults: Faults) -> set[str]:
    """Return the processes that were down, or could not reach the winner, during its promotion."""
    active = faults.certainly_active(change.earliest, change.latest)
    links = (link for each in active for link in each.blocked_links)
    down = {process for each in active.tagged("down") for process in each.victims}
    return down | {sender for sender, receiver in links if receiver == change.new}

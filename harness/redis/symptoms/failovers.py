"""The symptoms of bugs in the elections and the topology of Sentinel and Cluster."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from harness.account.service import MAX_POLL_DELAY_NS
from harness.redis.symptoms.logs import (
    READY,
    STARTING,
    episodes,
    follows,
    logged,
    power_failures,
    stopped_with,
    text_of,
    without,
)

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts
    from harness.history.events import SlotsRepaired

_DEMOTED: Final = "Reconfiguring myself as a replica"
_TOPOLOGY_CHECKS: Final = ("recovers", "routes", "slots")
_UNRELATED_TO_TOPOLOGY: Final = re.compile(r" exited$|MISCONF|OOM|has not caught up")
_FOLLOWS_REPLICA: Final = re.compile(
    r"(?:ROLE|INFO) on (?P<replica>\S+) lists \S+ as its primary, but \S+ is not a primary"
)


def sentinels_disagree(failure: FailureFacts) -> bool:
    """The Sentinels name different primaries. One of them logged `+new-epoch` between the
    promotion and the end of its last failover, and switched to its own choice nevertheless."""
    harms = "names an address as the primary|clients are sent to|no node reports that it is"
    is_misdirected = re.search(harms, failure.cause)
    during = without(r"\+switch-master", "-failover-abort", STARTING)
    pattern = (
        rf"\+promoted-slave{during}\+new-epoch{during}\+failover-end{during}\+switch-master"
        rf"{without('switch-master')}\Z"
    )
    switches = (
        re.findall(r"\+switch-master \S+ \S+ \S+ (.*)", text_of(log))
        for log in failure.logs.values()
    )
    primaries = {each[-1] for each in switches if each}
    is_split = failure.check == "recovers" and bool(is_misdirected) and len(primaries) > 1
    return is_split and logged(failure, pattern, failure.logs)


def replica_of_demoted_primary(failure: FailureFacts) -> bool:
    """The only wrong views are replicas that follow another replica. Each learned of the failover
    from the demoted primary, and did not log `Reconfiguring myself` afterwards."""
    views = [_FOLLOWS_REPLICA.fullmatch(view) for view in failure.wrong_routes]
    # A replica that already knows the new primary logs that the old primary lost 0 slots.
    pattern = rf"A failover occurred in shard[^\n]* lost [1-9]{without(_DEMOTED, STARTING)}\Z"
    # The new primary also waits in vain for that replica.
    is_harm = failure.check == "routes" or "waiting for acknowledgements" in failure.cause
    return (
        is_harm
        and bool(views)
        and all(view and logged(failure, pattern, [view["replica"]]) for view in views)
    )


def reused_votes(failure: FailureFacts) -> bool:
    """After CLUSTER FAILOVER, a node logs `Failover election won` without `Starting a failover
    election`. The violation involves that node while it acts as the primary."""
    pattern = (
        f"Manual failover user request accepted{without('Starting a failover election', STARTING)}"
        rf"Failover election won{without(_DEMOTED, STARTING)}(?:{_DEMOTED}|{STARTING}|\Z)"
    )
    if failure.check != "global-invariants" and not failure.operations:
        return False
    start, end = failure.start_ns or 0, failure.end_ns or 0
    if failure.lost is not None and failure.lost.done is not None:
        start, end = failure.lost.invoke.time, failure.lost.done.time
    return any(
        start <= each.until + MAX_POLL_DELAY_NS and end >= each.since
        for each in episodes(failure, pattern)
    )


def stale_gossip(failure: FailureFacts) -> bool:
    """A node that is neither the old nor the new primary briefly lists the old primary again, with
    its older epoch, just after a manual failover."""
    # The violation names three distinct nodes only if the observer is neither of the primaries.
    if failure.cause != "newer-epoch" or len(failure.nodes) < 3:
        return False
    _observer, new, *_ = failure.nodes
    pattern = f"Manual failover user request accepted{without(STARTING)}Failover election won"
    return any(
        0 <= (failure.start_ns or 0) - each.until <= 2 * MAX_POLL_DELAY_NS
        for each in episodes(failure, pattern, [new])
    )


def returning_importer(failure: FailureFacts) -> bool:
    """A restarted primary logs `Clear my importing source` and raises its epoch without an
    election. Its shard then has two primaries, or loses the writes of its successor."""
    pattern = (
        f"{READY}{without(_DEMOTED, STARTING, 'Assigning slot')}Clear my importing source"
        r"[^\n]*\n[^\n]*New configEpoch set"
    )
    # CLUSTER SHARDS lists the slots of only one primary of a shard, on every node.
    omits_slots = failure.check == "routes" and all(
        re.match(r"CLUSTER SHARDS on \S+ lists \d+ slots", view) for view in failure.wrong_routes
    )
    restarts = episodes(failure, pattern, failure.logs if omits_slots else None)
    is_harm = omits_slots or "split brain" in failure.cause or bool(failure.operations)
    return is_harm and any(each.since > 0 and follows(failure, each) for each in restarts)


def imported_keys_deleted(failure: FailureFacts) -> bool:
    """A demoted primary misses its successor's `Importing slot`. Promoted again, it logs `I have
    keys for slot` for that slot, and a write is lost."""
    if failure.lost is None:
        return False
    text = "\n".join(text_of(failure.logs.get(node, ())) for node in failure.nodes)
    for slot in set(re.findall(r"I have keys for slot (\d+),", text)):
        importing = f"Importing slot {slot} "
        unaware = without(importing, _DEMOTED, STARTING)
        pattern = f"{_DEMOTED}{unaware}Failover election won{unaware}I have keys for slot {slot},"
        imports = [each.until for each in episodes(failure, importing, failure.logs)]
        for each in episodes(failure, pattern):
            has_missed = any(each.since <= time <= each.until for time in imports)
            if has_missed and failure.lost.invoke.time <= each.until and follows(failure, each):
                return True
    return False


def import_outlasts_its_source(failure: FailureFacts) -> bool:
    """A node names the wrong owner of a slot from just after an election until it finishes its
    import of a slot."""
    elections = [each.until for each in episodes(failure, "Failover election won", failure.logs)]

    def is_explained(repair: SlotsRepaired) -> bool:
        imports = episodes(failure, "configEpoch updated after importing slot", [repair.node])
        finished = next((each.since for each in imports if each.since > repair.since), None)
        is_open = finished is not None and finished >= repair.until
        is_after_election = any(0 <= repair.since - e <= 2 * MAX_POLL_DELAY_NS for e in elections)
        return repair.known and is_open and is_after_election

    is_repaired = failure.check == "slots" and bool(failure.repairs)
    return is_repaired and all(map(is_explained, failure.repairs))


def crash_in_paused_primary(failure: FailureFacts) -> bool:
    """A primary that is paused for a manual failover fails an assertion on
    `client_pause_in_transaction` while slots migrate."""
    assertion = "client_pause_in_transaction"
    pattern = f"Manual failover requested by replica{without(_DEMOTED, STARTING)}{assertion}"
    is_migrating = "reshards" in failure.fault_tags
    return is_migrating and stopped_with(failure, assertion) and logged(failure, pattern)


def corrupt_nodes_conf(failure: FailureFacts) -> bool:
    """At its first start after a power failure, a node exits with `corrupted cluster config
    file`."""
    error = "corrupted cluster config file"
    return stopped_with(failure, error) and any(
        each.since <= power_failure <= each.until
        for each in episodes(failure, f"{READY}{without(READY)}{error}")
        for power_failure in power_failures(failure, each.node)
    )


def empty_nodes_conf(failure: FailureFacts) -> bool:
    """At its first start after a power failure, a node logs `No cluster configuration found`, and
    the cluster's topology stays wrong."""
    if failure.check not in _TOPOLOGY_CHECKS or _UNRELATED_TO_TOPOLOGY.search(failure.cause):
        return False
    start = f"{STARTING}{without(STARTING, READY)}No cluster configuration found"
    return any(
        each.since <= power_failure <= each.until
        for each in episodes(failure, f"{READY}{without(STARTING)}{start}", failure.logs)
        for power_failure in power_failures(failure, each.node)
    )

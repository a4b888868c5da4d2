"""Decides whether the write outages of a run are within --max-unavailable."""

from collections.abc import Sequence
from typing import Any

from harness.account.attempts import Attempts
from harness.account.faults import Faults
from harness.account.intervals import Window
from harness.account.outages import MIN_OUTAGE_NS, Outage
from harness.account.shards import Shards
from harness.account.write_outages import WriteOutages
from harness.checkers.health.outage_figures import bounds_s
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.spec import NONE


def check_limit(
    writes: WriteOutages, limit_s: float, recorded: Recorded, *, steady: bool
) -> Verdict:
    """Return invalid if an outage provably exceeded the limit, and valid if none can have.

    `imposed_downtime` does not count. If only that downtime exceeded the limit, `unreached_limits`
    marks the valid result as not tested.
    """
    limit_ns = round(limit_s * 1e9)
    allowed = f"the {limit_s:g} s that --max-unavailable allows"
    why, evidence = _describe_bounds(writes, limit_ns), _observed_lengths(writes)
    outages = [each for _, each in writes.of_database()]
    of_clients = [each for _, each in writes.of_clients()]

    def unknown(clause: str, reason: Reason = Reason.INSUFFICIENT_EVIDENCE) -> Verdict:
        return Verdict(valid=UNKNOWN, why=f"{why}; {clause}", evidence=evidence, reasons=(reason,))

    def excess_ns(outage: Outage, length: int | None) -> int:
        return (length or 0) - imposed_downtime(outage, recorded) - limit_ns

    if too_long := [each for each in (*outages, *of_clients) if excess_ns(each, each.proven) > 0]:
        longest = max(too_long, key=lambda each: each.observed)
        if longest in writes.overall:
            evidence["longest_outage_at_s"] = round(longest.since / 1e9, 3)
        failed = Verdict(valid=False, why=f"{why}, more than {allowed}", evidence=evidence)
        stalls = Stalls(recorded)
        excused = (stalls.excuse(failed, *e.window, excess_ns(e, e.proven)) for e in too_long)
        # One outage that the stalls cannot explain is proof.
        return min(excused, key=lambda each: each.valid is not False)
    if not writes.attempts:
        return unknown("no write was attempted, so --max-unavailable was not tested")
    outages += [each for each in of_clients if writes.is_left_behind(each)]
    if still_open := [each.since for each in outages if each.possible is None]:
        advice = "increase --max-recovery" if steady else "keep writing until a write succeeds"
        return unknown(
            f"the outage from {min(still_open) / 1e9:.3f} s had not ended when the clients "
            f"stopped, so it may exceed {allowed}: {advice}",
            Reason.NOT_RECOVERED,
        )
    if undecided := [each for each in outages if excess_ns(each, each.possible) > 0]:
        if all(imposed_downtime(each, recorded) for each in undecided):
            return unknown(
                "the harness itself kept the only server down, and nothing shows whether the rest "
                f"of the outage exceeded {allowed}: pass --max-recovery instead"
            )
        advice = "increase --rate or decrease --timeout" if steady else "write or retry more often"
        return unknown(f"nothing shows whether it exceeded {allowed}: {advice}")
    if "" in writes.attempts and Shards.of(recorded).is_truncated:
        return unknown(  # a healthy shard may hide a failed one
            "the verdict on --max-unavailable is unknown, because the cluster's slots are "
            "split into too many ranges to measure the outages of each shard separately"
        )
    possible_ns = max((each.possible or 0 for each in outages), default=0)
    if possible_ns <= limit_ns < max((each.at_most or 0 for each in outages), default=0):
        why += (
            f", and at most {possible_ns / 1e9:.3f} s without the time in which the database "
            "worked or the clients were idle"
        )
    return Verdict(valid=True, why=why, evidence=evidence)


def _describe_bounds(writes: WriteOutages, limit_ns: int) -> str:
    """State the bounds that the limit is compared with.

    The wait for replies, and one client's outage, are added if only they exceed the limit.
    """

    def lasted(outages: Sequence[Outage]) -> str:
        at_least_s, at_most_s = bounds_s(outages)
        text = f"lasted at least {at_least_s:.3f} s"
        if at_most_s is not None:
            text = f"lasted {at_least_s:.3f} to {at_most_s:.3f} s"
        waited = max(each.proven for each in outages)
        if waited > limit_ns >= max(each.at_least for each in outages):
            text += f", and writes waited {waited / 1e9:.3f} s for replies"
        return text

    clauses, stated_ns = [], 0
    if found := list(writes.of_database()):
        shard, worst = max(found, key=lambda each: each[1].proven)
        where, stated_ns = f"in {shard} " if shard else "", worst.proven
        clauses.append(f"the longest write outage {where}{lasted([each for _, each in found])}")
    if found := list(writes.of_clients()):
        client, worst = max(found, key=lambda each: each[1].proven)
        if worst.proven > limit_ns >= stated_ns:
            clauses.append(f"the longest write outage of {client} {lasted([worst])}")
    return ", and ".join(clauses) or "no write outage was observed"


def imposed_downtime(outage: Outage, recorded: Recorded) -> int:
    """Return for how long a generated schedule kept the only server down in an outage, in ns."""
    # A proven outage may have begun before the first failed write.
    since = min(outage.since, outage.until - outage.proven)
    periods = recorded.derived(_imposed_periods)
    return sum(end - start for start, end in periods if start < outage.until and since < end)


def _imposed_periods(recorded: Recorded) -> list[Window]:
    """Return when the only server waited for a healing whose time the user did not choose."""
    record = recorded.record
    if record is None or len(record.nodes) != 1:
        return []
    spec = record.spec
    is_generated = spec.nemesis != NONE and spec.plan is None and not spec.is_background
    if not is_generated or spec.hold_s is not None:
        return []
    return Faults.of(recorded).certainly_stopped(record.nodes[0])


def _observed_lengths(writes: WriteOutages) -> dict[str, Any]:
    """Return the longest time from an attempt to the next success, in each scope."""

    def longest_s(outages: Sequence[Outage], attempts: Attempts) -> float:
        seconds = max((each.observed for each in outages), default=0) / 1e9
        if seconds >= MIN_OUTAGE_NS / 1e9:
            return seconds
        # These fields also count the waits that are too short to be listed as outages.
        return max(seconds, attempts.longest_wait(MIN_OUTAGE_NS) / 1e9)

    evidence: dict[str, Any] = {"longest_outage_s": longest_s(writes.overall, writes.all_attempts)}
    shards, of_clients = writes.attempts.items(), writes.client_attempts.items()
    if named := {name: longest_s(writes.by_shard[name], own) for name, own in shards if name}:
        evidence["longest_outage_s_by_shard"] = dict(sorted(named.items()))
    if clients := {name: longest_s(writes.by_client[name], own) for name, own in of_clients}:
        client = max(clients, key=clients.__getitem__)
        evidence["longest_client_outage_s"] = clients[client]
        evidence["client_with_longest_outage"] = client
    return evidence

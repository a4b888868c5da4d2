"""Compares lost writes, replica reads, failovers and latency with the script and the server's log.

Each comparison yields the names of the situations that it has tested. Requests reach the scripted
server instantly, so most figures must be exact.
"""

import math
import re

import pytest

from tests.measurements.runs import text_of

ROUNDING_S = 0.001  # evidence is rounded to milliseconds
FLUSH_S = 0.05  # the history is flushed this long after an event


def _assert_states(text, pattern, *milliseconds):
    """Assert that each `{}` in the pattern is a duration, rounded up or down in its last digit."""
    found = re.search(pattern.replace("{}", r"([\d.]+ m?s)"), text)
    assert found, text
    for shown, true_ms in zip(found.groups(), milliseconds, strict=True):
        number, unit = shown.split()
        scale, digits = 1000 if unit == "s" else 1, len(number.partition(".")[2])
        assert float(number) * scale == pytest.approx(true_ms, abs=scale / 10**digits + 0.001), text


def lost_writes(cluster, run):
    acknowledged = [each for each in cluster.sent("write") if each.ok]
    lost = sum(not each.is_kept for each in acknowledged)
    evidence = run.results.claims["loss"].evidence
    assert (evidence["lost"], evidence["acknowledged"]) == (lost, len(acknowledged))
    assert text_of(run, "Lost writes").startswith(f"{lost or 'none'} of {len(acknowledged)} ")
    yield f"lost writes: {cluster.scenario.workload}" if lost else "no lost writes"


def _losses(cluster):
    """Return the times of the lost writes, by the incident that ends their window."""
    writes, found = cluster.sent("write"), {}
    for incident in cluster.scenario.incidents:
        if not (lost := sorted(w.ended for w in writes if w.lost_in is incident)):
            continue
        for earlier in [each for each in found if each.node == incident.node != incident.successor]:
            # Without a kept write after a restart, the failover may have caused both losses.
            if not any(w.is_kept and earlier.resumes < w.ended < lost[0] for w in writes):
                lost = found.pop(earlier) + lost
        found[incident] = lost
    return found


def loss_windows(cluster, run):
    check, writes = run.results.claims["loss"], cluster.sent("write")
    lossy = _losses(cluster)
    losses = check.evidence.get("losses", [])
    assert [each["node"] for each in losses] == [each.node for each in lossy]
    for (incident, lost), reported in zip(lossy.items(), losses, strict=True):
        assert reported["writes"] == len(lost)
        stops = [i.active for i in cluster.scenario.incidents if i.fault != "partition"]
        down = sum(each.length for each in stops if lost[0] <= each.since < each.until <= lost[-1])
        assert reported["at_least_s"] == pytest.approx(lost[-1] - lost[0] - down, abs=ROUNDING_S)
        later = [w.ended for w in writes if w.ok and w.lost_in is not incident]
        taken_over = min((t for t in later if t >= incident.resumes), default=math.inf)
        proven = incident.stops  # the harness knows when it has killed or paused a node
        if incident.fault == "partition":
            refused = [w for w in writes if w.node == incident.node and not w.ok]
            times = [w.client_span.until for w in refused if w.began >= incident.stops]
            proven = min(times, default=math.inf)
        true_end, latest_end = (max(lost[-1], min(t, taken_over)) for t in (incident.stops, proven))
        if latest_end < math.inf:  # otherwise the window is only a lower bound
            end = lost[0] + down + reported["seconds"]
            assert true_end - ROUNDING_S <= end <= latest_end + ROUNDING_S
            yield f"loss window: {incident.kind}"
        if true_end - lost[-1] > 2 * cluster.scenario.interval:
            yield "loss window with idle time"
    if losses:
        assert f"{max(each['seconds'] for each in losses):.3f} s" in check.why


def staleness(cluster, run):
    scenario = cluster.scenario
    if scenario.workload != "replica-reads":
        return
    evidence = run.results.claims["staleness"].evidence
    reads = [each for each in cluster.requests if each.missed is not None]
    reads = [each for each in reads if each.kind == "node-read"]
    evidence = {node: counts for node, counts in evidence.items() if counts["reads"]}
    assert evidence.keys() == {each.node for each in reads}
    ages_ms, lags_ms = [], []
    for node, reported in evidence.items():
        own = [each for each in reads if each.node == node]
        ages = [1000 * max([0, *(each.began - w.ended for w in each.missed)]) for each in own]
        assert reported["ms"]["max"] == pytest.approx(max(ages), abs=0.002)
        assert (reported["stale"], reported["reads"]) == (sum(map(bool, ages)), len(ages))
        ages = [0 if each.backwards else age for each, age in zip(own, ages, strict=True)]
        assert reported["lag_ms"]["max"] <= 1000 * scenario.lag[node]
        assert reported["lag_ms"]["max"] == pytest.approx(max(ages), abs=0.002)
        lags_ms += ages
        assert reported["lagging"] == sum(map(bool, ages))
        assert reported["backwards"] == sum(each.backwards for each in own)
        ages = [max([0, *(r.began - w.ended for w in (*r.missed, *r.missed_lost))]) for r in own]
        assert reported["missed"] == sum(map(bool, ages))
        ages_ms += [1000 * age for age in ages]
    if (percent := 100 * sum(map(bool, ages_ms)) / len(ages_ms)) >= 1:
        text, share = text_of(run, "Replica reads"), rf"\b{percent:.0f}% stale"
        if any(lags_ms):
            _assert_states(text, f"{share}; worst lag [a-z ]* at least {{}}", max(lags_ms))
        else:
            _assert_states(text, f"{share}; no lag")
        yield "staleness"


def convergence(cluster, run):
    scenario = cluster.scenario
    if scenario.workload != "replica-reads" or scenario.shape == "endless":
        return
    check = run.results.claims["converged"]
    last_write = max(each.ended for each in cluster.sent("write") if each.is_kept)
    lag = max(s for node, s in scenario.lag.items() if node != scenario.primary_at(math.inf))
    # The final healing waits for the last replies, unless the clients continue during it.
    continued = cluster.sent("write")[-1].began > scenario.duration
    healed = scenario.duration if continued else cluster.stopped
    converged = last_write + lag
    true_s = max(0, converged - healed)
    # Rounds of final reads are half a second apart, and begin once the clients have stopped.
    ready = max(converged, scenario.incidents[-1].resumes, cluster.stopped)
    latest_s = ready - scenario.duration + 0.5 + 2 * scenario.service
    assert check.valid is True
    assert true_s - ROUNDING_S <= check.evidence["within_s"] <= latest_s
    _assert_states(text_of(run, "Replica reads"), "within {}", 1000 * check.evidence["within_s"])
    if true_s > 0.5:
        yield "convergence"


def failovers(cluster, run):
    true = [each for each in cluster.scenario.incidents if each.successor != each.node]
    reported = run.results.tested.failovers
    assert [(each.old, each.new) for each in reported] == [(i.node, i.successor) for i in true]
    for found, incident in zip(reported, true, strict=True):
        # A simulated run notices a new primary when it next flushes an event, such as the healing.
        assert (
            incident.resumes - ROUNDING_S
            <= found.at_s
            <= incident.active.until + FLUSH_S + ROUNDING_S
        )
    yield f"{len(true)} failovers"


def primary_outages(cluster, run):
    incidents = cluster.scenario.incidents
    outages = run.results.claims["fails-over"].evidence["outages"]
    outages = sorted(outages, key=lambda each: each["from"])
    true = [(i.node, None if i.successor == i.node else i.successor) for i in incidents]
    assert [(each["node"], each["replaced_by"]) for each in outages] == true
    for reported, incident in zip(outages, incidents, strict=True):
        assert reported["from"] / 1e9 == pytest.approx(incident.active.since, abs=ROUNDING_S)
        earliest, latest = sorted((incident.resumes, incident.active.until))
        assert earliest - ROUNDING_S <= reported["to"] / 1e9 <= latest + ROUNDING_S
        yield "replaced primary" if reported["replaced_by"] else "unreplaced primary"


def _quantiles_ms(requests):
    """Return, for each percentile, the lowest latency that more than that share does not exceed."""
    ordered = sorted(1000 * each.span.length for each in requests)
    return {"max": ordered[-1]} | {f"p{p}": ordered[len(ordered) * p // 100] for p in (50, 90, 99)}


def latency(cluster, run):
    evidence = run.results.claims["performance"].evidence["latency_ms"]
    served = [each for each in cluster.requests if each.ok]
    for f, reported in evidence.items():
        true = _quantiles_ms(each for each in served if (each.kind != "write") == (f == "read"))
        assert reported == pytest.approx(true, abs=0.001)
    for kind in ("read", "write"):
        true = _quantiles_ms(each for each in served if each.kind == kind)
        text = text_of(run, f"{kind.title()} latency")
        _assert_states(text, "p50 {}, p99 {}", true["p50"], true["p99"])
    yield "latency"


def latency_by_contention(cluster, run):
    evidence = run.results.claims["performance"].evidence
    reads = [r for r in cluster.sent("read") if r.ok and r.began <= cluster.scenario.duration]
    in_flight = [  # a refused write was never in flight
        (w.key, w.client_span) for w in cluster.sent("write") if w.error is None
    ]
    busy = {r for r in reads if any(key == r.key and at.has(r.began) for key, at in in_flight)}
    for name, label, is_busy in (
        ("write_in_flight", "Busy-key reads", True),
        ("no_write_in_flight", "Idle-key reads", False),
    ):
        group = [each for each in reads if (each in busy) is is_busy]
        assert evidence["primary_reads"].get(name, 0) == len(group)
        if group:
            true = _quantiles_ms(group)
            assert evidence["primary_read_latency_ms"][name] == pytest.approx(true, abs=0.001)
            _assert_states(text_of(run, label), "p50 {}, p99 {}", true["p50"], true["p99"])
            yield f"latency: {name}"

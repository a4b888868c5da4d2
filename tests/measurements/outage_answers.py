"""Compares reported outages and availability with the script and the server's log.

Each comparison yields the names of the situations that it has tested.
"""

import math
import re
from itertools import pairwise

import pytest

from harness.generators import seconds
from tests.measurements.data_answers import ROUNDING_S
from tests.measurements.runs import availability_under, text_of
from tests.measurements.scenarios import Span

MIN_OUTAGE_S = 0.5  # by the manual, a shorter wait for a reply is ordinary latency


def _noticed(cluster):
    """Return the incidents in whose outage a write failed. An idle client misses the others."""
    failed = [each for each in cluster.sent("write") if not each.ok]
    incidents = [each for each in cluster.scenario.incidents if each.outage.length]
    return [i for i in incidents if any(i.outage.overlaps(each.span) for each in failed)]


def _true_outages(cluster):
    return [each.outage for each in cluster.scenario.incidents if each.outage.length]


def _slack_s(scenario):
    """A request may be in service when an outage begins, and the first success needs time too."""
    return 2 * scenario.service


def _resolution_s(scenario):
    """A steady client notices each end of an outage within one interval, unless it is waiting."""
    return 2 * scenario.interval + scenario.timeout


def _upper(bound):
    return math.inf if bound is None else bound + ROUNDING_S


def outage_bounds(cluster, run):
    """True outages lie within the reported bounds, which are tight for steady clients."""
    check = availability_under(None, run)
    scenario, evidence = cluster.scenario, check.evidence
    noticed, outages = _noticed(cluster), _true_outages(cluster)
    longest = max((each.length for each in outages), default=0)
    assert evidence["longest_outage_at_least_s"] <= longest + _slack_s(scenario)
    for each in noticed:
        assert each.outage.length <= _upper(evidence["longest_outage_at_most_s"])
    for reported in evidence["write_outages"]:
        span = Span(reported["from"] / 1e9, reported["to"] / 1e9)
        true_s = max((each.length for each in outages if each.overlaps(span)), default=0)
        assert reported["at_least_s"] <= true_s + _slack_s(scenario)
        assert reported["at_least_s"] <= evidence["longest_outage_at_least_s"]
        for each in (each for each in noticed if each.outage.overlaps(span)):
            assert each.outage.length <= _upper(reported["at_most_s"])
            yield from (f"outage: {name}" for name in (each.fault, scenario.pacing, scenario.shape))
    if evidence["write_outages"]:
        why = availability_under(3600, run).why
        stated = re.search(r"lasted (?:at least )?([\d.]+)(?: to ([\d.]+))? s", why)
        bounds = [evidence[f"longest_outage_at_{end}_s"] for end in ("least", "most")]
        assert [each and float(each) for each in stated.groups()] == pytest.approx(
            bounds, abs=ROUNDING_S
        )
    if scenario.pacing == "steady":
        listed = sorted(evidence["write_outages"], key=lambda each: each["from"])
        # A single failure between successes is listed too, and proves no downtime.
        listed = [each for each in listed if each["at_least_s"] > _slack_s(scenario)]
        assert len(listed) == len(outages)
        for reported, true in zip(listed, outages, strict=True):
            assert abs(reported["from"] / 1e9 - true.since) <= scenario.interval + scenario.service
            if true.until < math.inf:
                assert _upper(reported["at_most_s"]) - reported["at_least_s"] <= _resolution_s(
                    scenario
                )
                yield "tight bounds"


def outage_limits(cluster, run):
    """No limit below the longest outage is valid, and none above it is invalid."""
    scenario = cluster.scenario
    noticed_s = max((each.outage.length for each in _noticed(cluster)), default=0)
    outages, spec = _true_outages(cluster), run.record.spec
    longest_s = max((each.length for each in outages), default=0)

    def verdict(limit_s):
        return availability_under(limit_s, run).valid

    if noticed_s == math.inf:
        assert verdict(3600) is not True
        yield "limit on an open outage"
    elif noticed_s:
        assert verdict(noticed_s - ROUNDING_S) is not True
        assert verdict(noticed_s / 2) is not True
        yield f"limit: {scenario.pacing}"
    if longest_s == math.inf:
        return
    waited_s = 0
    if spec.is_recorded and any(i.kind == "hang-failover" for i in scenario.incidents):
        # A program is under test itself: its outage goes on while it waits for the old primary.
        waited_s = scenario.timeout
    assert verdict(longest_s + waited_s + _slack_s(scenario)) is not False
    if scenario.pacing == "steady":  # always answering "unknown" must not pass
        # The run ends at the first success, so a program's second caller never sees the end.
        if not (spec.is_recorded and scenario.shape == "crossing" and scenario.writers > 1):
            assert verdict(longest_s + _resolution_s(scenario)) is True
        assert not noticed_s or verdict(noticed_s - _resolution_s(scenario)) is False
    elif all(each.ok and each.span.length <= scenario.service for each in cluster.sent("write")):
        assert verdict(MIN_OUTAGE_S) is True  # a pause is not an outage


def _unavailable_s(scenario, outages, requests, succeeded):
    """Return the least and the most downtime in the planned duration that `requests` support."""
    times = sorted(each.ended for each in requests if succeeded(each))
    missed = [
        r.client_span for r in requests if not succeeded(r) or r.span.length > scenario.service
    ]
    gaps = [Span(a, min(b, scenario.duration)) for a, b in pairwise([0, *times, math.inf])]
    gaps = [each for each in gaps if any(map(each.overlaps, missed))]
    least = 0
    for outage in (Span(each.since, min(each.until, scenario.duration)) for each in outages):
        tried = [r.began for r in requests if outage.has(r.began) and not succeeded(r)]
        failing = Span(min(tried, default=0), max(tried, default=0))
        if not any(map(failing.overlaps, scenario.idle)):
            least += failing.length
    return least, sum(each.length for each in gaps)


def _brief_s(scenario, share):
    """Return the most time that the clients of stale primaries spend in brief outages.

    Such a primary loses its clients' writes, and refuses their next ones when it is demoted.
    """
    splits = [each.stops - each.resumes for each in scenario.incidents if each.stops > each.resumes]
    if share == "read_available":
        return 0
    return sum(splits) if share == "kept_write_available" else len(splits) * scenario.interval


def availability(cluster, run):
    scenario, evidence = cluster.scenario, run.results.claims["availability"].evidence
    incidents = scenario.incidents
    outages = {
        "read_available": [each.outage for each in incidents if each.fault != "partition"],
        "write_available": [each.outage for each in incidents if each.outage.length],
        "kept_write_available": [Span(each.doomed, each.resumes) for each in incidents],
    }
    for name, spans in outages.items():
        requests = cluster.sent("read" if name == "read_available" else "write")
        succeeded = (lambda r: r.is_kept) if name.startswith("kept") else (lambda r: r.ok)
        least, most = _unavailable_s(scenario, spans, requests, succeeded)
        reported_s = (1 - evidence[name]) * (scenario.duration - cluster.requests[0].began)
        rounding_s = 1e-4 * scenario.duration
        assert least - rounding_s <= reported_s <= most + rounding_s, name
        if scenario.pacing == "steady":
            true_s = sum(min(each.until, scenario.duration) - each.since for each in spans)
            error_s, brief_s = len(spans) * _resolution_s(scenario), _brief_s(scenario, name)
            assert true_s - error_s <= reported_s <= true_s + brief_s + error_s, name
        if least:
            yield name
    if evidence["kept_write_available"] < evidence["write_available"] < evidence["read_available"]:
        yield "three different shares"


def inferred_availability(cluster, run):
    """A workload that cannot list its lost writes reports the true share, or an upper bound."""
    scenario, evidence = cluster.scenario, run.results.claims["availability"].evidence
    incidents, requests = scenario.incidents, cluster.sent("write")
    spans = [Span(each.doomed, each.resumes) for each in incidents]
    least, most = _unavailable_s(scenario, spans, requests, lambda r: r.is_kept)
    share = evidence.get("kept_write_available", evidence["write_available"])
    reported_s = (1 - share) * (scenario.duration - cluster.requests[0].began)
    rounding_s = 1e-4 * scenario.duration
    assert reported_s <= most + rounding_s
    text = text_of(run, "Availability")
    shown = re.search(r"([\d.]+)% for writes", text)
    assert 0 <= round(100 * share - float(shown[1]), 6) < 0.1  # rounded down
    if evidence.get("may_include_lost_writes"):
        # Only a stopped primary, clients that pause, or a third primary can make the share an upper
        # bound. Without polled roles, the third may have inherited the data of the first.
        primaries = {each.node for each in incidents} | {each.successor for each in incidents}
        has_stopped = any(each.fault != "partition" for each in incidents)
        assert scenario.pacing != "steady" or has_stopped or len(primaries - {None}) == 3
        is_linearizable = run.results.claims["linearizable"].valid is True
        assert ("at most" in text) is not is_linearizable
        yield "doubt ended by linearizability" if is_linearizable else "upper bound"
        return
    assert least - rounding_s <= reported_s
    if scenario.pacing == "steady":
        true_s = sum(min(each.until, scenario.duration) - each.since for each in spans)
        error_s = len(spans) * _resolution_s(scenario)
        brief_s = _brief_s(scenario, "kept_write_available")
        assert true_s - error_s <= reported_s <= true_s + brief_s + error_s
    yield from (f"inferred share: {each.kind}" for each in incidents)


def _without_kept_write_s(cluster, kinds=("write", "read")):
    """Return the longest logged gap between kept writes that has a failure, and if it is open."""
    writes = cluster.sent("write")
    missed = [r.client_span for r in writes if not r.is_kept or r.span.length > MIN_OUTAGE_S]
    end = max(each.client_span.until for kind in kinds for each in cluster.sent(kind))
    times = [0, *sorted(each.ended for each in writes if each.is_kept), end]
    gaps = [Span(*each) for each in pairwise(times)]
    failing = (each for each in gaps if any(map(each.overlaps, missed)))
    return max(((each.length, each is gaps[-1]) for each in failing), default=(0, False))


def without_kept_write(cluster, run):
    """The figure equals the server's log, or is marked as a lower bound."""
    evidence = run.results.claims["availability"].evidence
    scenario, (logged_s, is_open) = cluster.scenario, _without_kept_write_s(cluster)
    reported_s, error_s = evidence["without_kept_write_s"], _slack_s(scenario) + ROUNDING_S
    assert reported_s <= logged_s + error_s
    if not evidence["without_kept_write_is_exact"]:
        assert scenario.workload == "register" or scenario.shape == "endless"
        yield "lower bound without a kept write"
        return
    assert reported_s >= logged_s - error_s
    assert evidence["without_kept_write_is_open"] is is_open
    if scenario.pacing == "steady":
        true_s = max(each.resumes - each.doomed for each in scenario.incidents)
        assert is_open or reported_s >= true_s - error_s
        if reported_s > evidence["longest_outage_at_least_s"] + 1 + _resolution_s(scenario):
            length = f"{'at least ' * is_open}{reported_s:.1f} s"
            assert text_of(run, "Longest outage").startswith(length)
            yield "outage hidden by lost writes"


def program_outage(cluster, run):
    """A program's outage lies within the logged gap, and fills it if the program never pauses."""
    scenario, (logged_s, _) = cluster.scenario, _without_kept_write_s(cluster, ["write"])
    writes = cluster.sent("write")
    lost_at = {(w.client, seconds(w.began)) for w in writes if w.ok and not w.is_kept}
    lost = [p for p in run.recorded.pairs if (p.invoke.process, p.invoke.time) in lost_at]
    gap = run.workload.longest_without_kept_write(run.recorded, lost)
    reported_s, error_s = gap.length / 1e9 if gap else 0, _slack_s(scenario) + ROUNDING_S
    if not (gap and gap.is_open):  # the primary may stay down after the last attempt
        assert reported_s <= logged_s + error_s
    if scenario.pacing == "steady":
        assert reported_s >= logged_s - scenario.interval - error_s
        yield "outage with lost writes" if gap and gap.lost else "outage without lost writes"


def availability_text(cluster, run):
    evidence = run.results.claims["availability"].evidence
    text = text_of(run, "Availability")
    for name, pattern in (
        ("read_available", "for reads"),
        ("kept_write_available", "for writes"),
    ):
        shown = re.search(rf"([\d.]+)% {pattern}", text)
        assert shown, text
        assert 0 <= round(100 * evidence[name] - float(shown[1]), 6) < 0.1  # rounded down
    yield "availability in the headline"

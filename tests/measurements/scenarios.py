"""Seeded scripts of what a database and its clients do. All times are seconds since the start."""

import math
import random
from dataclasses import dataclass, replace
from typing import NamedTuple

NODES = ("n1", "n2", "n3")
PACINGS = ("steady", "backing-off", "idle")
LOSSLESS = ("refusal", "crash", "hang")
LOSSY = ("lossy-restart", "crash-failover", "hang-failover", "fenced-failover", "split-brain")
KINDS = LOSSLESS + LOSSY
# Whether a second incident follows, and whether it outlasts the time limit or never ends.
SHAPES = ("one", "close", "apart", "crossing", "close", "endless", "apart")


class Span(NamedTuple):
    since: float
    until: float

    @property
    def length(self):
        return max(0, self.until - self.since)

    def has(self, time):
        return self.since <= time < self.until

    def overlaps(self, other):
        return self.since <= other.until and other.since <= self.until


@dataclass(frozen=True)
class Incident:
    """A fault on the primary, and the database's reaction.

    Attributes:
        successor: The primary afterwards, which may be `node`.
        active: From the fault's injection to its healing.
        doomed: From this time until `stops`, `node` acknowledges writes that will be lost.
        stops: When `node` stops accepting writes.
        resumes: When `successor` starts accepting writes. In a split brain, this precedes `stops`.
    """

    kind: str
    fault: str
    node: str
    successor: str
    active: Span
    doomed: float
    stops: float
    resumes: float

    @property
    def outage(self):
        return Span(self.stops, self.resumes)

    @property
    def out_of_service(self):
        """The period in which `node` accepts no writes and, unless partitioned, does not reply."""
        return Span(self.stops, max(self.resumes, self.active.until))


@dataclass(frozen=True)
class Scenario:
    """The script of one run.

    Attributes:
        interval: The longest time between the requests of a client that neither waits nor pauses.
        service: The longest time that a working node takes for a request.
        lag: By node, how long a write takes to reach it as a replica.
        idle: The periods in which the clients send nothing.
    """

    seed: int
    pacing: str
    shape: str
    workload: str
    duration: float
    writers: int
    interval: float
    timeout: float
    service: float
    lag: dict[str, float]
    idle: list[Span]
    incidents: list[Incident]

    def primary_at(self, time):
        return [NODES[0], *(i.successor for i in self.incidents if i.resumes <= time)][-1]

    def role_at(self, node, time):
        """Return the role that a node claims, or None if it does not reply."""
        for each in (each for each in self.incidents if each.node == node):
            if each.fault != "partition" and each.out_of_service.has(time):
                return None
            if each.active.has(time):
                return "primary"
        return "primary" if node == self.primary_at(time) else "replica"


def scenario_of(seed):
    """Return a scenario. Any 168 consecutive seeds combine every pacing, kind and shape."""
    rng = random.Random(f"measurements {seed}")
    pacing, kind, shape = (each[seed % len(each)] for each in (PACINGS, KINDS, SHAPES))
    incidents = [_incident(rng, kind, NODES[0], rng.uniform(1.5, 2.5))]
    first = incidents[0]
    if shape != "one":
        gap = rng.uniform(0.3, 0.9) if shape == "close" else rng.uniform(2, 4)
        kinds = {"crossing": LOSSLESS, "endless": ("refusal",)}.get(shape, KINDS)
        start = max(first.resumes, first.active.until) + gap
        incidents.append(_incident(rng, rng.choice(kinds), first.successor, start))
    last = incidents[-1]
    duration = max(last.resumes, last.active.until) + rng.uniform(2, 3)
    if shape in ("crossing", "endless"):
        duration = last.active.until
        delay = rng.uniform(1, 3) if shape == "crossing" else math.inf
        incidents[-1] = replace(last, resumes=duration + delay)
    interval = rng.uniform(0.1, 0.2)
    return Scenario(
        seed=seed,
        pacing=pacing,
        shape=shape,
        workload=rng.choice(("set", "replica-reads")),
        duration=duration,
        writers=2 if any(i.kind == "split-brain" for i in incidents) else rng.choice((1, 2)),
        interval=interval,
        timeout=rng.choice((0.25, 0.5, 1.0)),
        service=interval / 4,
        lag={node: rng.uniform(0.02, 1.5) for node in NODES},
        idle=list(_idle_periods(rng, duration)) if pacing == "idle" else [],
        incidents=incidents,
    )


def brief_scenario_of(seed):
    """Return a scenario in which fast, steady clients meet outages of 50 to 500 ms."""
    rng, incidents = random.Random(f"brief outages {seed}"), []
    for start, length in enumerate([0.05, rng.uniform(0.05, 0.2), rng.uniform(0.2, 0.5)]):
        kind, fault = rng.choice([("refusal", "partition"), ("crash", "kill")])
        active = Span(1.5 * start + 1, 1.5 * start + 1 + length)
        since, until = active
        incidents.append(Incident(kind, fault, NODES[0], NODES[0], active, since, since, until))
    steady = {"pacing": "steady", "idle": [], "writers": 2, "interval": 0.01, "service": 0.002}
    return replace(scenario_of(seed), workload="set", duration=5, incidents=incidents, **steady)


def _incident(rng, kind, node, start):
    is_replaced = kind.endswith("failover") or kind == "split-brain"
    successor = rng.choice([n for n in NODES if n != node]) if is_replaced else node
    stops = start if kind in LOSSLESS else start + rng.uniform(0.8, 2)
    resumes = stops + rng.uniform(1.5, 4)
    healed = resumes + rng.uniform(0.3, 1) if is_replaced else resumes
    if kind == "split-brain":
        resumes, stops = stops, healed
    if kind in ("refusal", "fenced-failover", "split-brain"):
        fault, injected = "partition", start
    else:
        fault, injected = "pause" if kind.startswith("hang") else "kill", stops
    return Incident(kind, fault, node, successor, Span(injected, healed), start, stops, resumes)


def _idle_periods(rng, duration):
    time = rng.uniform(1, 3)
    while time < duration:
        period = Span(time, time + rng.uniform(1.2, 5))
        yield period
        time = period.until + rng.uniform(0.8, 3)

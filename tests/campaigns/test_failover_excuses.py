"""A hunt excuses a loss only if the event that caused it may lose writes, and reports broken rules.

In each run, n1 acknowledges the element 99 at 10 s, and the final read may lack it.
"""

import random
import re
from itertools import chain, repeat
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.loss_causes import Cause
from harness.account.primary_changes import Change
from harness.campaigns.unexpected import unexpected_violations, unjudged_violations
from harness.checkers.replication.election_rules import _is_fair_to
from harness.checkers.replication.failover_promises import FailoverPromises
from harness.history.event_types.global_invariants import (
    ConfigurationSeen,
    PromotionSeen,
    ReplicaState,
    ReplicationObserved,
    VoteSeen,
)
from harness.history.events import NodeRole, Primaries, RolesSeen
from harness.history.record import Setting, SimulatedBinaries, UnevenTimings
from harness.history.recorded import Recorded
from harness.history.results import Design
from harness.hunting import Hunting, Weakness
from harness.judging.attribution import Attribution, attribute
from harness.judging.expected_loss import with_cause
from harness.judging.missing_writes import ViolationCause
from harness.judging.violations import violations
from harness.report.transcript import with_transcripts
from harness.running.resolution.resolving import workload_of
from harness.topology import Shard, Topology
from tests.support.exploration import seeds
from tests.support.history_builders import MS
from tests.support.judged_runs import ELEMENTS, FINAL_MS, HandMadeRun, set_run
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import change
from tests.support.stub_workloads import stub_workload

NODES = ["n1", "n2", "n3"]
CLUSTER = [NODES, ["n4", "n5"], ["n6", "n7"]]
REPORTED, EXCUSED, NOT_JUDGED = "reported", "excused", "not judged"


class Story:
    """A run of `set` with its roles, routes and observations. Times are in ms."""

    def __init__(
        self, *, is_lost=True, shards=(NODES,), simulated=True, settings=None, writer="n1", **spec
    ):
        self.run = set_run(ELEMENTS if is_lost else [*ELEMENTS, 99], **spec)
        self.final_reply = self.run._operations[-1]
        self.run.operation(10_000, "add", [0, 99], served_by=writer)
        record = self.run.record
        found = [Shard(name=f"s{n}", slots=(), nodes=s, primary=s[0]) for n, s in enumerate(shards)]
        given = {"appendonly": "no", "save": "", "appendfsync": "everysec", **(settings or {})}
        given = [
            Setting(name=name, value=value, origin="--option") for name, value in given.items()
        ]
        self.run.record = replace(
            record,
            nodes=[node for shard in shards for node in shard],
            found=Topology(tuple(found)),
            environment=replace(record.environment, simulated=simulated),
            target=replace(record.target, settings=given),
        )
        self.routes = [(0, each.name, each.primary) for each in found]
        self.roles = [NodeRole(since=0, node=node, role="replica", history="a") for node in NODES]
        self.roles[0] = replace(self.roles[0], role="primary")
        if "n5" in self.run.record.nodes:
            self.roles.append(NodeRole(since=0, node="n5", role="replica", history="b"))
        self.observed = {} if simulated else None
        self.script, self.inherited, self.polls = [], None, None

    def promote(self, at, how=None, *, old="n1", new="n2", demoted_after=100, shard="s0"):
        if how is not None:
            self.run.fault("server-failover", at, at + 50, how=how, old=old, new=new)
        self.script.append((at, old, new, demoted_after))
        self.routes.append(((at + 20) * MS, shard, new))
        self.roles += [
            NodeRole(since=(at + 20) * MS, node=new, role="primary", history=new),
            NodeRole(since=(at + demoted_after) * MS, node=old, role="replica", history=new),
        ]
        return self

    def polled(self, *inherited):
        """Let the nodes report ids and offsets. Each promotion has the writes until a time."""
        self.inherited = list(inherited)
        return self

    def returns_as_primary(self, *, prevails):
        """After n2's promotion at 5 s, n1 restarts as a primary. One of the two then yields."""
        polls = PolledNodes(NODES).promote(5_000, "n2", following="n1", fork=5_000)
        winner, loser = ("n1", "n2") if prevails else ("n2", "n1")
        self.polls = polls.silence(7_000, "n1").new_id(8_000, "n1").follow(13_000, loser, winner)
        self.routes.append((13_000 * MS, "s0", winner))
        return self.fault("kill", 7_000, 8_000, node="n1", was_primary=False)

    def backing_off(self):
        binaries = SimulatedBinaries(
            versions_by_sha256={}, latency_ns=0, jitter_ns=0, timings=UnevenTimings(backoff=True)
        )
        record = self.run.record
        self.run.record = replace(
            record, environment=replace(record.environment, binaries=binaries)
        )
        return self

    def fault(self, kind, began, healed, **did):
        self.run.fault(kind, began, healed, **did)
        return self

    def cut(self, began, healed, side=("n1",), spared=()):
        others = [node for node in self.run.record.nodes if node not in (*side, *spared)]
        grudge = dict.fromkeys(side, others) | {node: list(side) for node in others}
        return self.fault("partition", began, healed, grudge=grudge)

    def observe(self, **records):
        self.observed |= records
        return self

    def check(self):
        self.run.event(FINAL_MS - 1, Primaries(changes=self.routes))
        self.run.event(FINAL_MS - 1, RolesSeen(changes=self.roles))
        if self.inherited is not None:
            polls = self.polls = PolledNodes(NODES)
            for (at, old, new, demoted_after), fork in zip(
                self.script, self.inherited, strict=True
            ):
                polls.promote(at, new, following=old, fork=fork)
                polls.follow(at + demoted_after, old, new)
        if self.polls is not None:
            self.run.event(FINAL_MS - 1, self.polls.event())
            self.final_reply.node = self.routes[-1][2]
        if self.observed is not None:
            self.run.event(FINAL_MS - 1, ReplicationObserved(**self.observed))
        results, recorded = self.run.judge(), self.run.recorded
        workload = workload_of(recorded.record)
        return SimpleNamespace(
            record=recorded.record, recorded=recorded, results=results, workload=workload
        )

    def outcome(self):
        checked = self.check()
        assert checked.results.valid is False
        if unexpected_violations(checked):
            return REPORTED
        return NOT_JUDGED if unjudged_violations(checked) else EXCUSED

    def broken_rules(self):
        results = self.check().results
        check = results.claims["global-invariants"]
        rules = {each["cause"] for each in check.evidence.get("findings", ())}
        is_proven = bool(rules - {"best-replica"})
        assert (results.exit_codes().get("global-invariants") == 1) is is_proven
        return rules


def planned(how="CLUSTER FAILOVER", demoted_after=100, at=9_990, **options):
    return Story(**options).promote(at, how, demoted_after=demoted_after)


def voting(shards=CLUSTER):
    return planned(shards=shards, settings={"cluster-node-timeout": "500"})


def restart(story, at, node="n1"):
    return story.fault("kill", at, at + 100, node=node, was_primary=node == "n1")


def late(how, demoted_after, **timeouts):
    """A planned failover during a partition that delays it, but starts no election."""
    settings = {name.replace("_", "-"): str(ms) for name, ms in timeouts.items()}
    return planned(how, demoted_after, settings=settings).cut(9_000, 30_000, ["n3"], ["n1"])


NEEDS_REPLICA = {"min-replicas-to-write": "1", "min-replicas-max-lag": "1"}


def isolated_in_real_time(began, **spec):
    """n1 must stop accepting writes 5 s after a partition. It had no reason to in a first one."""
    story = Story(simulated=False, settings=NEEDS_REPLICA, **spec).cut(100, 5_500)
    return story.cut(began, 12_000).promote(11_000)


COORDINATED = "SENTINEL FAILOVER COORDINATED"
DURABLE = {"appendonly": "yes", "appendfsync": "always"}
LOSSES = {
    "no event": (lambda: Story(), REPORTED),
    "an automatic failover": (lambda: Story().promote(11_000), EXCUSED),
    "before the write": (
        lambda: Story().promote(5_000).promote(7_000, old="n2", new="n1"),
        REPORTED,
    ),
    "at a stale primary": (lambda: Story().promote(5_000, demoted_after=6_000), EXCUSED),
    "the replica had the write": (lambda: Story().promote(15_000).polled(10_250), REPORTED),
    "its offset may cover the write": (lambda: Story().promote(15_000).polled(10_249), EXCUSED),
    "its offset ends before": (lambda: Story().promote(15_000).polled(9_000), EXCUSED),
    "a later promotion has an offset that covers it": (
        lambda: (
            Story()
            .promote(10_100, "SENTINEL FAILOVER")
            .promote(10_600, "FAILOVER", old="n2", new="n1")
            .polled(9_000, 10_600)
        ),
        EXCUSED,
    ),
    "the replica then restarted": (
        lambda: restart(Story(), 12_000, "n2").promote(15_000).polled(None),
        EXCUSED,
    ),
    "slots then moved": (
        lambda: Story().fault("move-slots", 12_000, 12_100).promote(15_000).polled(15_000),
        EXCUSED,
    ),
    "slots had moved before": (
        lambda: Story().fault("move-slots", 2_000, 2_100).promote(15_000).polled(15_000),
        REPORTED,
    ),
    "that migration went on": (
        lambda: (
            Story()
            .fault("move-slots", 2_000, 2_100, effect={"goes_on": True})
            .promote(15_000)
            .polled(15_000)
        ),
        EXCUSED,
    ),
    "another shard's election after slots moved": (
        lambda: (
            planned(shards=CLUSTER, at=10_010)
            .fault("move-slots", 10_200, 10_300)
            .promote(10_400, old="n4", new="n5", shard="s1")
        ),
        NOT_JUDGED,
    ),
    "in another shard": (
        lambda: Story(shards=CLUSTER).promote(11_000, "X", old="n4", new="n5"),
        REPORTED,
    ),
    "all replicas confirmed": (lambda: Story(write_concern="wait=2").promote(11_000), REPORTED),
    "one replica confirmed": (lambda: Story(write_concern="wait=1").promote(11_000), EXCUSED),
    "confirmed, and a bystander restarted": (
        lambda: restart(Story(write_concern="wait=2"), 10_500, "n3").promote(11_000),
        REPORTED,
    ),
    "confirmed, and the successor restarted": (
        lambda: restart(Story(write_concern="wait=2"), 10_500, "n2").promote(11_000),
        EXCUSED,
    ),
    "confirmed after the successor had restarted": (
        lambda: restart(Story(write_concern="wait=2"), 5_000, "n2").promote(11_000),
        REPORTED,
    ),
    "an isolated primary accepted it in time": (lambda: isolated_in_real_time(6_000), EXCUSED),
    "it accepted it too late": (lambda: isolated_in_real_time(4_000), REPORTED),
    "a second primary prevailed, with durable settings": (
        lambda: (
            Story(settings=DURABLE, writer="n2").promote(5_000).returns_as_primary(prevails=True)
        ),
        EXCUSED,
    ),
    "a second primary accepted it after a planned failover": (
        lambda: planned("FAILOVER", at=5_000).returns_as_primary(prevails=False),
        EXCUSED,
    ),
    "a restart after the AOF was turned off": (
        lambda: restart(Story(settings=DURABLE), 11_000).fault(
            "config-set", 2_000, 2_100, node="n1", setting="appendonly"
        ),
        EXCUSED,
    ),
    "an earlier removal of a node voids no setting": (
        lambda: restart(Story(settings=DURABLE | {"appendfsync": "no"}), 11_000).fault(
            "membership", 2_000, 2_100, node="n3"
        ),
        REPORTED,
    ),
    "a volatile restart": (lambda: restart(Story(), 11_000), EXCUSED),
    "a durable restart": (lambda: restart(Story(settings=DURABLE), 11_000), REPORTED),
    "a restart before the write": (lambda: restart(Story(), 9_000), REPORTED),
    "CLUSTER FAILOVER": (planned, REPORTED),
    "FAILOVER": (lambda: planned("FAILOVER"), REPORTED),
    "coordinated": (lambda: planned(COORDINATED), REPORTED),
    "in real time": (lambda: planned(simulated=False), REPORTED),
    "FORCE": (lambda: planned("CLUSTER FAILOVER FORCE"), EXCUSED),
    "SENTINEL FAILOVER": (lambda: planned("SENTINEL FAILOVER"), EXCUSED),
    "writable replicas": (lambda: planned(settings={"replica-read-only": "no"}), EXCUSED),
    "late without a fault": (lambda: planned(demoted_after=5_000), REPORTED),
    "late under a fault": (
        lambda: planned(demoted_after=5_000).cut(9_000, 14_000, ["n3"], ["n1"]),
        EXCUSED,
    ),
    "in time under that fault": (lambda: planned().cut(9_000, 14_000, ["n3"], ["n1"]), REPORTED),
    "within a short timeout": (
        lambda: late("CLUSTER FAILOVER", 900, cluster_manual_failover_timeout=1000),
        REPORTED,
    ),
    "beyond a short timeout": (
        lambda: late("CLUSTER FAILOVER", 901, cluster_manual_failover_timeout=1000),
        EXCUSED,
    ),
    "within a long timeout": (
        lambda: late("CLUSTER FAILOVER", 9_000, cluster_manual_failover_timeout=10_000),
        REPORTED,
    ),
    "late without a fault, with a sufficient timeout": (
        lambda: planned(demoted_after=3_000, settings={"cluster-manual-failover-timeout": "2000"}),
        REPORTED,
    ),
    "late without a fault, with too short a timeout": (
        lambda: planned(demoted_after=3_000, settings={"cluster-manual-failover-timeout": "1999"}),
        EXCUSED,
    ),
    "within the Sentinels' timeout": (
        lambda: late(COORDINATED, 9_000, failover_timeout=10_000, repl_timeout=60),
        REPORTED,
    ),
    "beyond the Sentinels' timeout": (
        lambda: late(COORDINATED, 1_801, failover_timeout=2_000),
        EXCUSED,
    ),
    "FAILOVER has no deadline": (lambda: late("FAILOVER", 9_000), REPORTED),
    "FAILOVER with an address": (lambda: planned("FAILOVER TO ::1 6380"), REPORTED),
    "FAILOVER with FORCE": (lambda: planned("FAILOVER TO ::1 6380 FORCE"), EXCUSED),
    "the old primary was cut off": (lambda: planned().cut(8_000, 9_500), EXCUSED),
    "it was cut off long before": (lambda: planned().cut(8_000, 8_900), REPORTED),
    "TCP still backed off": (lambda: planned().backing_off().cut(6_000, 7_400), EXCUSED),
    "a second partition blocked the retransmission": (
        lambda: planned().backing_off().cut(3_000, 5_000).cut(6_000, 6_100),
        EXCUSED,
    ),
    "a second partition followed it": (
        lambda: planned().backing_off().cut(3_000, 5_000).cut(7_300, 7_400),
        REPORTED,
    ),
    "TCP had retransmitted": (lambda: planned().backing_off().cut(6_000, 7_300), REPORTED),
    "an election came in between": (
        lambda: planned(demoted_after=1_000).promote(11_300, old="n2", new="n3"),
        EXCUSED,
    ),
    "an election came later": (
        lambda: planned(demoted_after=1_000).promote(11_500, old="n2", new="n3"),
        REPORTED,
    ),
    "too briefly for an election": (lambda: voting().cut(9_000, 9_249), REPORTED),
    "just long enough": (lambda: voting().cut(9_000, 9_250), EXCUSED),
    "cut from no voter": (
        lambda: voting().cut(8_000, 9_500, ["n3"], CLUSTER[1] + CLUSTER[2]),
        REPORTED,
    ),
    "one shard has no voter": (lambda: voting(shards=[NODES]).cut(8_000, 9_500), REPORTED),
    "FAILOVER has no election": (lambda: planned("FAILOVER").cut(8_000, 9_500), REPORTED),
    "a short delay": (
        lambda: planned().fault("slow", 9_000, 11_000, node="n1", delay_ms=99),
        REPORTED,
    ),
    "a long delay": (
        lambda: planned().fault("slow", 9_000, 11_000, node="n1", delay_ms=100),
        EXCUSED,
    ),
    "a clock jumped": (
        lambda: planned("FAILOVER").fault("clock-jump", 9_000, 11_000, node="n2"),
        EXCUSED,
    ),
    "only the old primary had it": (
        lambda: planned().promote(20_000, old="n2", new="n3"),
        REPORTED,
    ),
    "a later lossy failover": (
        lambda: planned(at=10_010).promote(20_000, old="n2", new="n3"),
        NOT_JUDGED,
    ),
    "a later harmless failover": (
        lambda: planned(at=10_010).promote(20_000, old="n2", new="n3").polled(9_900, 20_000),
        REPORTED,
    ),
    "the old primary had returned": (
        lambda: (
            Story().promote(5_000).promote(7_000, old="n2", new="n1").promote(10_010, "FAILOVER")
        ),
        REPORTED,
    ),
}


@pytest.mark.parametrize("name", LOSSES)
def test_a_loss_is_excused_only_by_its_own_cause(name):
    story, expected = LOSSES[name]
    assert story().outcome() == expected


@pytest.mark.parametrize("name", LOSSES)
def test_only_an_allowed_loss_is_called_expected(name):
    story, outcome = LOSSES[name]
    results = story().check().results
    designs = {REPORTED: "bug", EXCUSED: "allowed", NOT_JUDGED: "undecided"}
    assert results.cause.design == designs[outcome]
    if outcome != EXCUSED:
        assert not [each for each in results.warnings if re.search("is expected|--max-loss", each)]


@pytest.mark.parametrize("seed", seeds(2, 30))
def test_a_harmless_fault_excuses_nothing(seed):
    rng = random.Random(seed)
    for name in (name for name, (_, outcome) in LOSSES.items() if outcome == REPORTED):
        story, at, early = LOSSES[name][0](), rng.randrange(200, 30_000), rng.randrange(200, 3_000)
        if story.run.record.environment.binaries:
            continue  # TCP backs off, so an early partition can prolong the story's own silence
        story.fault("slow", at, at + 2_000, node=rng.choice(NODES), delay_ms=rng.randrange(1, 100))
        story.fault(rng.choice(["rewrite", "resync"]), at, at + 10, node=rng.choice(NODES), ms=1)
        story.fault(rng.choice(["pause", "kill"]), early, early + 500, node="n3")
        assert story.cut(early, early + 500, [rng.choice(NODES)]).outcome() == REPORTED, name


@pytest.mark.parametrize(
    ("how", "writer", "reader", "expected"),
    [
        ("CLUSTER FAILOVER", "n2", "n1", EXCUSED),
        ("CLUSTER FAILOVER", "n1", "n2", REPORTED),
        ("FAILOVER", "n2", "n1", REPORTED),
        ("SENTINEL FAILOVER", "n1", "n2", EXCUSED),
    ],
)
def test_a_planned_failover_excuses_a_stale_read_only_at_the_old_primary(
    how, writer, reader, expected
):
    story = Story(is_lost=False, writer=writer).promote(9_990, how)
    story.run.operation(10_020, "read", [0, None], [0, ELEMENTS], served_by=reader)
    assert story.outcome() == expected


@pytest.mark.parametrize(("clients", "expected"), [("following", REPORTED), ("stubborn", EXCUSED)])
def test_only_sticky_clients_read_at_a_primary_that_failover_has_demoted(clients, expected):
    story = Story(is_lost=False, writer="n2", clients=clients).promote(9_990, "FAILOVER")
    story.run.operation(10_020, "read", [0, None], [0, ELEMENTS], served_by="n1")
    assert story.outcome() == expected


@pytest.mark.parametrize(
    ("story", "text"),
    [
        (
            lambda: Story().promote(11_000).polled(9_000),
            "primary, in place of n1 (by this time)  (the cause: n2 lacked the write)",
        ),
        (
            lambda: Story().promote(11_000),
            "of 10.000 s)  (a candidate for the cause)",
        ),
        (LOSSES["the replica had the write"][0], "is not expected: no failover or restart"),
        (planned, "not expected: the CLUSTER FAILOVER"),
    ],
)
def test_only_a_measured_cause_is_stated_as_a_fact(story, text):
    checked = story().check()
    results = with_transcripts(checked.results, checked.recorded)
    lines = [*results.warnings, *results.claims["set"].transcript]
    assert any(text in each for each in lines), lines


@pytest.mark.parametrize(
    ("story", "design"),
    [
        (lambda: Story(target="redis-model").promote(11_000), "allowed"),
        (lambda: Story(target="redis-model", write_concern="wait=2").promote(11_000), "bug"),
        (lambda: Story(program="my-server").promote(11_000), "undecided"),
        (lambda: Story(program="my-server"), "bug"),
        (lambda: Story(program="my-server", consistency="linearizable").promote(11_000), "bug"),
        (lambda: Story(max_loss_s=0.2).promote(11_000).polled(9_000), "allowed"),
    ],
)
def test_the_design_is_that_of_the_target(story, design):
    assert story().check().results.cause.design == design


@pytest.mark.parametrize(("volatile", "design"), [("saves nothing", "allowed"), (None, "bug")])
def test_the_settings_decide_about_a_restart_by_a_users_command(volatile, design):
    commands = {"reboot": "begin=true;heal=true;probe=true"}
    story = Story(fault_commands=commands).fault("reboot", 11_000, 12_000)
    story.roles.append(NodeRole(since=11_500 * MS, node="n1", role=None))
    story.run.record = replace(story.run.record, volatile=volatile)
    assert story.check().results.cause.design == design


@pytest.mark.parametrize(
    ("options", "kind", "design"),
    [
        ({"program": "my-server"}, "kill", "allowed"),
        ({}, "delete-pod", "allowed"),
        ({"settings": DURABLE}, "kill", "bug"),
    ],
)
def test_volatile_data_excuses_only_the_restarts_that_no_weakness_covers(options, kind, design):
    story = Story(**options).fault(kind, 11_000, 12_000, node="n1")
    story.run.record = replace(story.run.record, volatile="saves nothing")
    assert story.check().results.cause.design == design


@pytest.mark.parametrize(
    ("story", "is_measured", "by_failover"),
    [
        (Story, False, False),
        (lambda: Story().promote(11_000), False, True),
        (lambda: Story().promote(11_000).polled(9_000), True, True),
        (lambda: restart(Story(), 10_500).promote(11_000), False, False),
        (LOSSES["a second primary prevailed, with durable settings"][0], True, True),
    ],
)
def test_the_results_call_a_loss_a_failovers_only_if_every_candidate_is_one(
    story, is_measured, by_failover
):
    results = story().check().results
    assert (results.cause.is_measured, results.cause.by_failover) == (is_measured, by_failover)
    assert any("loss in a failover is expected" in w for w in results.warnings) is by_failover


@pytest.mark.parametrize(
    "story",
    [
        lambda: Story(consistency="linearizable").promote(11_000),
        lambda: with_record(restart(Story(), 12_000, "n2").promote(15_000), volatile="no files"),
    ],
    ids=["a model is claimed", "the successor had restarted"],
)
def test_an_allowed_loss_is_not_always_blamed_on_replication(story):
    results = story().check().results
    assert (results.cause.design, results.cause.by_failover) == ("allowed", True)
    assert not [each for each in results.warnings if "loss in a failover" in each]


def design_of(story):
    """Return the design's answer about the most severe violation."""
    checked = story.check()
    worst = violations(checked.results, checked.recorded)[0]
    return attribute(worst, checked.results, checked.recorded, checked.workload).design


def reading(story, elements=ELEMENTS, node="n1"):
    """Add a read at 14 s, which by default lacks the write."""
    story.run.operation(14_000, "read", [0, None], [0, elements], served_by=node)
    return story


def writing(story):
    """Let n1 acknowledge an element again at 8 s."""
    story.run.operation(8_000, "add", [0, 0])
    return story


@pytest.mark.parametrize(("concern", "expected"), [("wait=2", REPORTED), ("wait=1", EXCUSED)])
def test_a_successor_must_show_a_write_that_every_replica_confirmed(concern, expected):
    story = Story(is_lost=False, write_concern=concern).promote(11_000)
    story.run.operation(12_000, "read", [0, None], [0, ELEMENTS], served_by="n2")
    assert story.outcome() == expected


def stale_read(**options):
    return reading(Story(is_lost=False, writer="n2", **options).promote(9_000))


def phantom(**options):
    return reading(Story(is_lost=False, **options).promote(11_000), [*ELEMENTS, 99, 7_777], "n2")


def with_record(story, part=None, **fields):
    change(story.run, part, **fields)
    return story


def custom_failover():
    return Story(program="my-server").promote(11_000)


DESIGNS = {
    "a confirmed write is missed at the old primary": (
        lambda: stale_read(write_concern="wait=2"),
        "allowed",
    ),
    "a target without weaknesses serves a stale read": (
        lambda: stale_read(program="my-server"),
        "undecided",
    ),
    "it loses a write of an unknown node": (
        lambda: Story(program="my-server", writer=None).promote(11_000),
        "undecided",
    ),
    "it returns an element that nobody added": (lambda: phantom(program="my-server"), "bug"),
    "its description claims a model": (
        lambda: with_record(custom_failover(), "target", consistency="linearizable"),
        "bug",
    ),
    "it guarantees a single primary": (
        lambda: with_record(custom_failover(), "asked", promises=["fenced"]),
        "bug",
    ),
    "volatile data excuses no write that returns": (
        lambda: with_record(
            reading(restart(Story(is_lost=False, program="my-server"), 11_000)), volatile="no files"
        ),
        "undecided",
    ),
    "a broken rule is no bug of a stale read": (
        lambda: writing(stale_read(simulated=False, settings=NEEDS_REPLICA)).cut(1_000, 30_000),
        "allowed",
    ),
    "in the simulator, the rule is reported by itself": (
        lambda: Story(settings=NEEDS_REPLICA).cut(4_000, 12_000).promote(11_000),
        "allowed",
    ),
    "it binds no other target": (
        lambda: isolated_in_real_time(4_000, program="my-server"),
        "undecided",
    ),
}


@pytest.mark.parametrize("name", DESIGNS)
def test_the_design_of_other_violations(name):
    story, design = DESIGNS[name]
    assert design_of(story()) == design


@pytest.mark.parametrize(
    ("story", "per_event", "failovers", "restart_involved"),
    [
        (lambda: Story().promote(11_000), False, [("n1", "n2")], False),
        (lambda: Story().promote(11_000), True, [("n1", "n2")], False),
        (lambda: restart(Story(), 11_000), False, [], True),
        (stale_read, False, [("n1", "n2")], True),  # a restart is only ruled out for a loss
        (LOSSES["a second primary prevailed, with durable settings"][0], True, [("", "n1")], True),
    ],
)
def test_the_facts_that_a_targets_weakness_receives(
    monkeypatch, story, per_event, failovers, restart_involved
):
    def applies(run):
        return (run.failovers, run.restart_involved) == (failovers, restart_involved)

    faults = frozenset({"failover", "kill"})
    weakness = Weakness(faults=faults, keeps=frozenset(), when=applies, per_event=per_event)
    monkeypatch.setattr("harness.hunting.hunt_config_of", lambda *_: Hunting(weaknesses=[weakness]))
    assert design_of(story()) == "allowed"


def test_only_lost_or_missed_writes_have_a_cause_and_only_a_loss_has_a_warning():
    assert phantom().check().results.cause is None
    results = reading(Story(is_lost=False).polled()).check().results
    assert results.cause.design == "bug"
    assert not [each for each in results.warnings if "data loss" in each]


def losing_twice():
    """A failover may lose the write, but nothing explains the loss of an earlier one."""
    story = Story().promote(11_000).polled(9_000)
    story.run.operation(5_000, "add", [0, 100])
    return story


UNEXPLAINED = "is not expected: no failover or restart explains it"


@pytest.mark.parametrize(
    ("story", "warnings"),
    [
        (losing_twice, [f"another data loss of this run {UNEXPLAINED}"]),
        (lambda: Story().polled(), [f"this data loss {UNEXPLAINED}"]),
        (lambda: Story(bug="a deliberate bug").polled(), []),
        (lambda: with_record(Story().polled(), "asked", promises=["fenced"]), []),
        (Story, []),  # without polled ids, an event may have gone unseen
        (lambda: Story(write_concern="wait=2").promote(11_000).polled(9_000), []),
    ],
)
def test_only_a_loss_that_provably_has_no_cause_is_called_unexplained(story, warnings):
    results = story().check().results
    assert results.cause.design == "bug"
    assert [each for each in results.warnings if UNEXPLAINED in each] == warnings


def isolated(began, timeout="2000", shards=CLUSTER, **cut):
    story = Story(is_lost=False, shards=shards, settings={"cluster-node-timeout": timeout})
    return story.cut(began, 12_000, **cut)


def without_replicas(began, needed="1", **cut):
    settings = {"min-replicas-to-write": needed, "min-replicas-max-lag": "1"}
    return Story(is_lost=False, settings=settings).cut(began, 12_000, **cut)


def votes(*epochs):
    seen = [VoteSeen(voter="n3", candidate=f"c{n}", epoch=e) for n, e in enumerate(epochs)]
    return Story(is_lost=False).observe(votes=seen)


def views(epoch):
    first = ConfigurationSeen(
        since=0, time=0, observer="n3", subject="slot 0", primary="n1", epoch=5
    )
    second = replace(first, since=19_000 * MS, time=20_000 * MS, primary="n2", epoch=epoch)
    return Story(is_lost=False).observe(configurations=[first, second])


def election(how=None, settings=None, shards=(NODES,), **rival):
    winner = ReplicaState(node="n2", role="replica", history="a", offset=100, priority=100)
    other = replace(winner, **{"node": "n3", "offset": 200, "ahead_ms": 1500, **rival})
    seen = PromotionSeen(time=20_020 * MS, promoted=winner, others=[other])
    story = Story(is_lost=False, settings=settings, shards=shards).cut(15_000, 21_000)
    return story.promote(20_000, how).observe(promotions=[seen])


def cluster_election(timeout_ms, *versions, **settings):
    story = election(settings={"cluster-node-timeout": str(timeout_ms), **settings})
    binaries = SimulatedBinaries(
        versions_by_sha256={each: each for each in versions}, latency_ns=0, jitter_ns=0
    )
    record = story.run.record
    story.run.record = replace(record, environment=replace(record.environment, binaries=binaries))
    return story


def with_setting(story, name, value, *nodes):
    story.run.record.target.settings.append(Setting(name, value, nodes=[*nodes]))
    return story


def delayed(process):
    return election().fault("slow", 19_000, 21_000, node=process, delay_ms=1)


def separated(one, other, healed=21_000, **rival):
    """An election of n2 after a partition between two groups of processes."""
    grudge = dict.fromkeys(one, other) | dict.fromkeys(other, one)
    return election(**rival).fault("partition", 12_000, healed, grudge=grudge)


def resharded_with_election(shard, old, new):
    """A planned failover of s0 loses a write while a replica is elected, long after a migration."""
    story = planned(shards=CLUSTER, demoted_after=1_000).fault("move-slots", 200, 300)
    return story.promote(10_500, old=old, new=new, shard=shard)


HOST_1, HOST_2, HOST_3 = ([f"n{n}", f"sentinel{n}"] for n in (1, 2, 3))
IN_CLUSTER = {"cluster-node-timeout": "500"}
RULES = {
    "a planned failover loses": (planned, "planned-failover"),
    "a second primary loses": (
        LOSSES["a second primary accepted it after a planned failover"][0],
        None,
    ),
    "it preceded the lost write": (lambda: planned(at=5_000, writer="n2"), None),
    "it loses nothing": (lambda: planned(is_lost=False), None),
    "an automatic failover loses": (lambda: Story().promote(11_000), None),
    "another shard elects": (lambda: resharded_with_election("s1", "n4", "n5"), "planned-failover"),
    "its own shard elects": (lambda: resharded_with_election("s0", "n2", "n3"), None),
    "past 1.5 timeouts": (lambda: isolated(6_400), "isolated-primary"),
    "within the margin": (lambda: isolated(6_600), None),
    "a slow timer": (lambda: with_setting(isolated(4_800), "hz", "1"), None),
    "past two of its ticks": (lambda: with_setting(isolated(4_600), "hz", "1"), "isolated-primary"),
    "with a majority": (lambda: isolated(1_000, side=["n1", "n4"]), None),
    "with its own replica": (lambda: isolated(1_000, side=["n1", "n2"]), "isolated-primary"),
    "a node reaches both sides": (lambda: isolated(1_000, spared=["n2"]), None),
    "only its bus is cut": (
        lambda: Story(is_lost=False, shards=CLUSTER, settings=IN_CLUSTER).fault(
            "partition", 1_000, 12_000, grudge={"n1/bus": [f"n{n}/bus" for n in range(2, 8)]}
        ),
        "isolated-primary",
    ),
    "one shard": (lambda: isolated(1_000, shards=[NODES]), None),
    "paused lately": (lambda: isolated(1_000).fault("pause", 2_000, 7_000, node="n1"), None),
    "paused earlier": (
        lambda: isolated(1_000).fault("pause", 2_000, 6_000, node="n1"),
        "isolated-primary",
    ),
    "its clock jumped": (lambda: isolated(1_000).fault("clock-jump", 200, 300, node="n1"), None),
    "slots moved": (lambda: isolated(1_000).fault("move-slots", 200, 300), None),
    "past the lag": (lambda: without_replicas(6_400), "isolated-primary"),
    "within the lag": (lambda: without_replicas(6_600), None),
    "no replica is needed": (lambda: without_replicas(1_000, "0"), None),
    "only the bus is blocked": (
        lambda: Story(is_lost=False, settings=NEEDS_REPLICA).fault(
            "partition", 1_000, 12_000, grudge={"n1/bus": ["n2/bus", "n3/bus"]}
        ),
        None,
    ),
    "a replica remains": (lambda: without_replicas(1_000, side=["n1", "n2"]), None),
    "two votes": (lambda: votes(4, 4), "one-vote"),
    "two epochs": (lambda: votes(4, 5), None),
    "the voter restarted": (lambda: restart(votes(4, 4), 20_000, "n3"), "one-vote"),
    "it lost its file": (lambda: votes(4, 4).fault("wipe", 20_000, 20_100, node="n3"), None),
    "an older epoch": (lambda: views(4), "newer-epoch"),
    "the same epoch": (lambda: views(5), None),
    "the observer restarted": (lambda: restart(views(4), 19_500, "n3"), None),
    "it restarted earlier": (lambda: restart(views(4), 15_000, "n3"), "newer-epoch"),
    "an operator moved slots": (lambda: views(4).fault("move-slots", 200, 300), None),
    "a better replica": (election, "best-replica"),
    "Sentinels may not know": (lambda: election(ahead_ms=1499), None),
    "a cluster knows": (lambda: election(settings=IN_CLUSTER, ahead_ms=250), "best-replica"),
    "a cluster may not know": (lambda: election(settings=IN_CLUSTER, ahead_ms=249), None),
    "Valkey 9's ranks share a tick": (lambda: cluster_election(1499, "Valkey 9.0.3"), None),
    "they are a tick apart": (lambda: cluster_election(1500, "Valkey 9.1.0"), "best-replica"),
    "its tick is longer": (lambda: cluster_election(1500, "Valkey 9.1.0", hz="5"), None),
    "its tick is no shorter": (lambda: cluster_election(500, "Valkey 9.1.0", hz="100"), None),
    "an upgrade to it": (lambda: cluster_election(500, "Valkey 8.1.0", "Valkey 10.0.0"), None),
    "Valkey 8 waits a second": (lambda: cluster_election(500, "Valkey 8.1.0"), "best-replica"),
    "so does Redis": (lambda: cluster_election(500, "Redis 9.0.0", hz="1"), "best-replica"),
    "the better replica may not stand": (
        lambda: with_setting(cluster_election(500), "cluster-replica-no-failover", "yes", "n3"),
        None,
    ),
    "another replica may not stand": (
        lambda: with_setting(cluster_election(500), "cluster-replica-no-failover", "yes", "n1"),
        "best-replica",
    ),
    "another priority": (lambda: election(priority=200), None),
    "the demoted primary is ahead": (lambda: election(node="n1"), None),
    "another history": (lambda: election(history="b"), None),
    "a requested failover": (lambda: election("SENTINEL FAILOVER"), None),
    "an unknown node was killed": (lambda: election().fault("chase", 12_000, 13_000), None),
    "it was paused": (lambda: election().fault("pause", 12_000, 13_000, node="n3"), None),
    "the better replica was delayed": (lambda: delayed("n3"), None),
    "a Sentinel was delayed": (lambda: delayed("sentinel2"), None),
    "the old primary was delayed": (lambda: delayed("n1"), "best-replica"),
    "the winner was delayed": (lambda: delayed("n2"), "best-replica"),
    "the winner's host was cut from the primary": (
        lambda: separated(HOST_1, HOST_2),
        "best-replica",
    ),
    "that partition had healed": (lambda: separated(HOST_1, HOST_2, 17_700), "best-replica"),
    "it may have held the promotion back": (lambda: separated(HOST_1, HOST_2, 17_800), None),
    "a Sentinel reached only the winner": (lambda: separated(HOST_1, HOST_3), None),
    "a Sentinel reached neither": (lambda: separated(HOST_1, HOST_2 + HOST_3), "best-replica"),
    "it reached them again": (lambda: separated(HOST_1, HOST_2 + HOST_3, 19_000), None),
    "the winner was cut off from another shard": (
        lambda: election(shards=CLUSTER).fault("partition", 12_000, 13_000, grudge={"n2": ["n4"]}),
        None,
    ),
    "the replicas were separated": (lambda: separated(["n2"], ["n3"], 13_000), None),
    "a Sentinel was down": (
        lambda: election().fault("power", 15_000, 21_000, nodes=HOST_1),
        "best-replica",
    ),
    "it had restarted": (lambda: election().fault("power", 15_000, 19_000, nodes=HOST_1), None),
    "long before": (lambda: election().fault("pause", 2_000, 3_000, node="n3"), "best-replica"),
}


@pytest.mark.parametrize("name", RULES)
def test_a_rule_is_broken_only_where_it_applies(name):
    story, rule = RULES[name]
    assert story().broken_rules() == {rule} - {None}


@pytest.mark.parametrize(("offset", "count"), [(99, 1), (101, 0)])
def test_an_election_counts_if_the_sentinels_reached_the_better_replica(offset, count):
    results = separated(HOST_1, HOST_3, offset=offset, ahead_ms=None).check().results
    assert results.claims["global-invariants"].evidence["evaluations"]["best-replica"] == count


@pytest.mark.parametrize(("wrote", "is_broken"), [(True, True), (None, False)])
def test_only_a_certain_write_shows_that_an_isolated_primary_serves(wrote, is_broken):
    """The workload `commands` also records expected errors as successful operations."""
    workload = stub_workload(reads=("read",), wrote=lambda op: wrote)
    promises = FailoverPromises(isolated(6_400).check().recorded, workload)
    assert any(each.violation for each in promises.evaluate()) == is_broken


def test_a_rule_without_proof_fails_a_hunt_and_a_gate_but_no_plain_run():
    checked = election().check()
    assert (
        checked.results.exit_code
        == Story(is_lost=False).cut(15_000, 21_000).check().results.exit_code
    )
    assert checked.results.with_gate(["global-invariants"]).exit_code == 1
    assert [(v.cause, v.basis) for v in unexpected_violations(checked)] == [
        ("best-replica", "heuristic")
    ]


@pytest.mark.parametrize(
    ("queue", "unexplained", "expected"), [(0, 1, NOT_JUDGED), (0, 2, REPORTED), (1, 1, REPORTED)]
)
def test_a_pop_without_a_reply_may_have_taken_one_element_of_its_queue(
    queue, unexplained, expected
):
    """A failover loses the pushes at 10 s. The pop at 5 s shows that earlier ones were gone."""
    story = Story()
    run = story.run = HandMadeRun(workload="queue")
    run.record = replace(Story().run.record, spec=run.record.spec)
    run.operation(900, "pop", [queue, None], type="info", until=2000)
    run.operation(800, "push", [0, 50], type="info")  # unlike a pop, it takes nothing
    for element in range(unexplained):
        run.operation(1000 + 2 * element, "push", [0, element])
    run.operation(5000, "pop", [0, None])
    for element in (10, 11):
        run.operation(10_000 + element, "push", [0, element])
    run.finish()
    run.operation(FINAL_MS + 1, "read", [0, None], [0, []], served_by="n2")
    story.final_reply = run._operations[-1]
    checked = story.cut(9000, 13_000).promote(12_000).polled(9000).check()
    reported, unjudged = unexpected_violations(checked), unjudged_violations(checked)
    found = reported if expected == REPORTED else unjudged
    assert sum(each.id == "queue-element-lost" for each in found) == unexplained


def test_a_history_without_a_record_has_no_design():
    checked = Story().promote(11_000).check()
    worst = violations(checked.results, checked.recorded)[0]
    recorded = Recorded(checked.recorded.history)
    assert attribute(worst, checked.results, recorded).design == "undecided"


@pytest.mark.parametrize(
    ("story", "design"),
    [
        (stale_read, "bug"),
        (phantom, "allowed"),  # no write concern applies to a reply that misses no write
        (lambda **spec: Story(writer=None, **spec).promote(11_000), "undecided"),
    ],
)
def test_a_write_concern_counts_only_for_a_write_that_it_confirmed(monkeypatch, story, design):
    weakness = Weakness(
        faults=frozenset({"failover"}),
        keeps=frozenset(),
        when=lambda run: run.spec.write_concern == "none",
        per_event=True,
    )
    monkeypatch.setattr("harness.hunting.hunt_config_of", lambda *_: Hunting(weaknesses=[weakness]))
    assert design_of(story(write_concern="wait=2")) == design


def test_only_a_workload_lists_the_writes_that_a_broken_rule_lost():
    checked = isolated_in_real_time(4_000).check()
    worst = violations(checked.results, checked.recorded)[0]
    assert attribute(worst, checked.results, checked.recorded).design == "allowed"


def test_an_earlier_pause_voids_no_setting():
    story = restart(Story(settings=DURABLE), 11_000).fault("pause", 2_000, 2_100, node="n1")
    facts = []
    weakness = Weakness(
        faults=frozenset({"kill"}), keeps=frozenset(), when=facts.append, per_event=True
    )
    with patch("harness.hunting.hunt_config_of", lambda *_: Hunting(weaknesses=[weakness])):
        design_of(story)
    assert {kind for each in facts for kind, _ in each.injections} == {"kill"}


def test_a_pop_without_a_reply_excuses_only_lost_elements():
    """Elements are delivered twice before a failover, which is a bug, and after it."""
    story = Story()
    run = story.run = HandMadeRun(workload="queue")
    run.record = replace(Story().run.record, spec=run.record.spec)
    for element, at, node in (20, 100, "n1"), (21, 20_000, "n2"):
        run.operation(at, "push", [0, element], served_by=node)
        for later in (10, 20):
            run.operation(at + later, "pop", [0, None], [0, element], served_by=node)
    run.operation(900, "pop", [0, None], type="info", until=2000)
    run.operation(1000, "push", [0, 0])
    run.operation(5000, "pop", [0, None])
    for element in (10, 11):
        run.operation(10_000 + element, "push", [0, element])
    run.finish()
    run.operation(FINAL_MS + 1, "read", [0, None], [0, []], served_by="n2")
    story.final_reply = run._operations[-1]
    checked = story.cut(9000, 13_000).promote(12_000).polled(9000).check()
    designs = {
        each.value: attribute(each, checked.results, checked.recorded).design
        for each in violations(checked.results, checked.recorded)
        if each.id in ("queue-element-lost", "queue-element-redelivered")
    }
    assert (designs[0], designs[20], designs[21]) == ("undecided", "bug", "allowed")


def test_an_allowed_loss_stays_allowed_beside_an_unexplained_stale_read():
    story = Story().promote(11_000).polled(9_000)
    story.run.operation(5_000, "read", [0, None], [0, ELEMENTS[1:]])
    assert story.check().results.cause.design == "allowed"


@pytest.mark.parametrize(
    ("first", "second", "is_located", "expected"),
    [
        ("allowed", "undecided", True, "undecided"),
        ("allowed", "undecided", False, "allowed"),
        ("undecided", "allowed", True, "undecided"),
        ("bug", "undecided", True, "bug"),
    ],
)
def test_the_least_excused_of_two_losses_is_the_cause(first, second, is_located, expected):
    checked = losing_twice().check()
    found = ViolationCause(Cause([], is_measured=True), object() if is_located else None)
    answers = (Attribution(found, Design(each)) for each in chain([first], repeat(second)))
    results = replace(checked.results, warnings=[])
    with patch("harness.judging.expected_loss.attribute", side_effect=answers):
        results = with_cause(results, checked.record, checked.recorded, checked.workload)
    assert (results.cause.design, bool(results.warnings)) == (expected, expected == "bug")


def test_the_rules_of_failovers_need_no_record():
    checked = planned().check()
    recorded = Recorded(checked.recorded.history)
    evaluations = FailoverPromises(recorded, checked.workload).evaluate()
    assert {each.violation.rule for each in evaluations if each.violation} == {"planned-failover"}
    assert _is_fair_to("n3", Change("n1", "n2", 0, 0), Faults([], 0), recorded)


@pytest.mark.parametrize(("at", "is_named"), [(3_000, False), (11_000, True)])
def test_another_shards_failover_is_a_candidate_only_once_the_slot_moves(at, is_named):
    story = Story(shards=CLUSTER).fault("move-slots", 9_000, 14_000)
    story.promote(at, "FAILOVER", old="n4", new="n5", shard="s1")
    story.promote(13_000, "FAILOVER")
    why = story.check().results.claims["global-invariants"].why
    assert "from n1 to n2 at 13.000 s discarded 1 write" in why
    assert ("from n4 to n5" in why) is is_named

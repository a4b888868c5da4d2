"""The events that a story selects, their order and their words. Times are in ms.

In each run, n1 acknowledges an element at 10 s, which the final read lacks.
"""

from harness.history.events import FaultBegan, FaultEnded
from harness.judging.story import Kind, Part, story_of, story_of_operations
from harness.judging.story_wording import (
    circumstance_clause,
    describe_event,
    label_of,
    stale_primary_clause,
)
from harness.judging.violations import Violation, violations
from tests.support.history_builders import MS
from tests.support.judged_runs import FINAL_MS
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import (
    NODES,
    THREE_SHARDS,
    change,
    recorded_on_shards,
    replicated_run,
)
from tests.support.short_runs import call, event, fault, primaries, read, replied_by, table

CANDIDATE = "  (a candidate for the cause)"
COMMANDS = {"mine": "begin=cut;heal=true;probe=true", "ask": "request=ask"}
CUT = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}


def story_with(steps, routes=(), *, writer="n1", minimized=False, violation=None):
    """Return the story of the loss or of another `violation`, and that violation's span."""
    run = replicated_run(primaries=[(0, "n1"), *routes], fault_commands=COMMANDS)
    run._operations[-1].node = routes[-1][1] if routes else "n1"
    change(run, minimized=minimized)
    for step in (call(10_000, "add", 99, served_by=writer), *steps):
        step(run)
    results = run.judge()
    violation = violation or violations(results, run.recorded)[0]
    return story_of(violation, run.recorded), (violation.start_ns, violation.end_ns)


def tell(*arguments, **options):
    """Return the lines of the story without those of operations, and its clause for a headline."""
    story, span = story_with(*arguments, **options)
    events = (each for each in story.events if each.operation is None)
    lines = [f"{round(each.time / MS)} {describe_event(each, story)}" for each in events]
    return lines, circumstance_clause(story, span)


def slow_fault(kind, began, injected, healed, effect=None, arguments=None, **did):
    """A fault whose injection takes time."""

    def add(run):
        change(run, faults=[*run.record.faults, kind])
        run.event(began, FaultBegan(fault=kind, number=99, did=did, arguments=arguments or {}))
        run._operations[-1].time = injected * MS
        run.event(healed, FaultEnded(fault=kind, number=99, effective=True, effect=effect or {}))

    return add


def pause(began, healed=None, node="n3"):
    return fault("pause", began, healed, node=node)


def on_n1(kind, began=12_000, healed=13_000, **did):
    return fault(kind, began, healed, node="n1", **did)


@table(
    "steps, lines, clause",
    {
        "a kill": (
            [on_n1("kill")],
            [f"12000 n1 was killed{CANDIDATE}", "13000 n1 was restarted"],
            " after n1 was killed",
        ),
        "a restart includes the return": (
            [slow_fault("restart", 12_000, 12_500, 13_000, {"away_ms": 300}, node="n1")],
            [f"12200 n1 was killed and restarted{CANDIDATE}"],
            " after n1 was killed and restarted",
        ),
        "the write may have escaped a fault": (
            [slow_fault("mine", 9_990, 10_500, 13_000, command="cut")],
            [
                "9990 the command “cut” ran (fully in effect at 10.500 s)",
                "13000 the fault mine of 9.990 s ended",
            ],
            " after the command “cut” ran",
        ),
        "a kill takes effect at the end of its injection": (
            [slow_fault("kill", 12_000, 12_500, 13_000, node="n1")],
            [f"12500 n1 was killed{CANDIDATE}", "13000 n1 was restarted"],
            " after n1 was killed",
        ),
        "an erased disk": (
            [on_n1("wipe")],
            [f"12000 n1 was killed, and its disk was erased{CANDIDATE}", "13000 n1 was restarted"],
            " after n1 was killed",
        ),
        "a kill while the replicas are paused": (
            [
                slow_fault(
                    "pause-and-kill",
                    12_000,
                    12_500,
                    13_000,
                    arguments={"silent_ms": 100},
                    node="n1",
                    paused=["n2", "n3"],
                )
            ],
            [
                "12000 n2 and n3 were paused",
                f"12400 n1 was killed{CANDIDATE}",
                "12500 n2 and n3 were resumed",
                "13000 n1 was restarted",
            ],
            " after n1 was killed",
        ),
        "a kill without a measured effect is not notable": (
            [on_n1("kill", effective=False)],
            [f"12000 n1 was killed{CANDIDATE}", "13000 n1 was restarted"],
            "",
        ),
        "two restarts": (
            [on_n1("restart"), on_n1("restart", 14_000, 15_000)],
            [f"{at} n1 was killed and restarted{CANDIDATE}" for at in (12_000, 14_000)],
            " after 2 restarts of the primary",
        ),
        "a pause only coincides": (
            [on_n1("pause")],
            ["12000 n1 was paused", "13000 n1 was resumed"],
            " after n1 was paused",
        ),
        "a fault on a replica": ([fault("pause", 12_000, 13_000, node="n3")], [], ""),
        "a request without a known successor": (
            [fault("ask", 12_000, 13_000, command="ask", requested=True)],
            [f"12000 a failover was requested{CANDIDATE}", "13000 the fault ask of 12.000 s ended"],
            " after a failover was requested",
        ),
    },
)
def test_faults(steps, lines, clause):
    assert tell(steps) == (lines, clause)


@table(
    "began, healed, word",
    {
        "within the loss window": (12_000, 13_000, "after"),
        "it began earlier": (9_000, 13_000, "while"),
        "it ended later": (12_000, FINAL_MS + 500, "while"),
    },
)
def test_a_fault_at_either_end_of_the_window_was_active(began, healed, word):
    _, clause = tell([fault("partition", began, healed, grudge=CUT)])
    assert clause.split()[0] == word


def test_a_fault_that_kills_when_it_is_healed():
    lines, clause = tell([on_n1("cut-and-kill", grudge=CUT)])
    healing = "13000 n1 was killed and restarted, and the partition of 12.000 s was healed"
    assert (lines[0].startswith("12000 "), CANDIDATE in lines[0]) == (True, False)
    assert (lines[1:], clause) == ([healing + CANDIDATE], " after n1 was killed and restarted")


TO_N2 = [(15_000, "n2")]
ELECTED = f"15000 n2 became the primary, in place of n1 (by this time){CANDIDATE}"
REQUEST = {"old": "n1", "new": "n2", "how": "SENTINEL FAILOVER"}


@table(
    "steps, lines, clause",
    {
        "an election": ([], [ELECTED], " after n2 was promoted"),
        "the kill that led to it": (
            [on_n1("kill", 12_000, 14_000)],
            [f"12000 n1 was killed{CANDIDATE}", "14000 n1 was restarted", ELECTED],
            " after n2 was promoted",
        ),
        "an unrelated restart": (
            [on_n1("restart", 11_000, 11_500)],
            [f"11000 n1 was killed and restarted{CANDIDATE}", ELECTED],
            " after 2 failovers or restarts of the primary",
        ),
        "the successor had restarted": (
            [fault("kill", 11_000, 11_500, node="n2")],
            ["11000 n2 was killed", "11500 n2 was restarted", ELECTED],
            " after n2 was killed and n2 was promoted",
        ),
        "an instant request": (
            [fault("failover", 15_000, 16_000, **REQUEST)],
            [f"15000 n2 was promoted with SENTINEL FAILOVER, in place of n1{CANDIDATE}"],
            " after n2 was promoted",
        ),
        "a slow request": (
            [slow_fault("failover", 14_000, 15_000, 16_000, **REQUEST)],
            [
                "14000 a failover was requested with SENTINEL FAILOVER",
                f"15000 n2 was promoted, in place of n1 (by this time){CANDIDATE}",
            ],
            " after n2 was promoted",
        ),
    },
)
def test_promotions(steps, lines, clause):
    assert tell(steps, TO_N2) == (lines, clause)


@table(
    "receiver, suffix",
    {"the successor": ("n2", " while partitioned from n1"), "another": ("n3", "")},
)
def test_the_headline_names_a_partition_between_the_two_primaries(receiver, suffix):
    _, clause = tell([fault("partition", 12_000, 16_000, grudge={receiver: ["n1"]})], TO_N2)
    assert clause == f" after n2 was promoted{suffix}"


def polls(at, fork):
    return PolledNodes(NODES).promote(at, "n2", following="n1", fork=fork)


@table(
    "nodes, routes, writer, reason",
    {
        "after the write": (polls(15_000, 9_000), TO_N2, "n1", "n2 lacked the write"),
        "before it": (polls(5_000, 5_000), [(5_000, "n2")], "n1", "n1 kept accepting writes"),
        "around it": (
            polls(10_100, 9_000),
            [(10_100, "n2")],
            "n1",
            "n1 accepted the write around this failover, and n2 lacked it",
        ),
        "abandoned": (
            polls(5_000, 5_000).follow(13_000, "n2", "n1"),
            [],
            "n2",
            "this failover was abandoned after n2 had accepted the write",
        ),
    },
)
def test_how_a_promotion_lost_the_write(nodes, routes, writer, reason):
    lines, _ = tell([event(60_000, nodes.event())], routes, writer=writer)
    assert [each.partition("  (the cause: ")[2] for each in lines] == [f"{reason})"]


def test_a_second_primary():
    nodes = polls(5_000, 5_000).silence(4_000, "n1").new_id(8_000, "n1").follow(13_000, "n2", "n1")
    steps = [event(60_000, nodes.event()), on_n1("kill", 4_000, 8_000)]
    lines, clause = tell(steps, [(5_000, "n2"), (13_000, "n1")], writer="n2")
    assert lines[0].endswith("(the cause: a replaced primary returned as a second primary)")
    assert clause == " after n1 returned as a second primary"


@table("minimized, count", {"an ordinary run": (False, 0), "a minimized run": (True, 4)})
def test_only_a_minimized_run_tells_everything(minimized, count):
    steps = [fault("pause", 1_000, 2_000, node="n3")]
    lines, _ = tell(steps, [(3_000, "n2"), (6_000, "n1")], minimized=minimized)
    assert len(lines) == count


def test_a_minimized_run_has_the_writes_that_prepared_the_final_read():
    steps = [
        call(FINAL_MS + 0.1, "add", 0, until=FINAL_MS + 0.2),
        call(FINAL_MS + 0.3, "add", 1, until=FINAL_MS + 0.4, type="fail"),
        call(FINAL_MS + 0.5, "add", 2, until=FINAL_MS + 0.6, key=1),
        call(FINAL_MS + 10, "add", 3),
    ]
    story, _ = story_with(steps, minimized=True)
    values = [each.operation.invoke.value for each in story.of_kind(Kind.OPERATION)]
    assert values == [[0, 99], [0, 0], [0, None]]  # 41 planned operations are too many to list


def test_a_partition_or_a_migration_that_prepares_a_kill():
    split = slow_fault("split-and-kill", 12_000, 12_500, 13_000, node="n1", grudge=CUT)
    lines, clause = tell([split])
    assert (lines[1], clause) == (f"12500 n1 was killed{CANDIDATE}", " after n1 was killed")
    assert "killed" not in lines[0]


def test_a_migration_is_not_counted_among_the_restarts():
    _, clause = tell([fault("move-slots", 11_000, 11_500), on_n1("kill")])
    assert clause == " after n1 was killed"


def test_a_replaced_pod():
    (line, *_), _ = tell([on_n1("delete-pod")])
    assert line.endswith(f" and replaced{CANDIDATE}")


@table(
    "steps, suffix",
    {
        "its own fault": ([pause(2_000, 2_500), pause(4_500, 5_500, "n1")], " after n1 was paused"),
        "a fault on the successor": ([pause(4_500, 5_500, "n2")], ""),
        "a later fault": ([fault("partition", 9_000, 11_000, grudge=CUT)], ""),
    },
)
def test_the_fault_after_which_a_primary_was_stale(steps, suffix):
    story, _ = story_with(steps, [(5_000, "n2")])
    clause = stale_primary_clause(story, story.found.replacement)
    assert clause == f" at the stale primary n1, which n2 had replaced{suffix}"


def test_a_log_replica_that_lags_while_another_is_erased():
    did = {"process": "az1", "behind": "az2", "cut_off": "az3"}
    lines, _ = tell([slow_fault("wipe-behind", 1_000, 1_500, 2_000, **did)], minimized=True)
    assert lines == [
        "1000 az2 was briefly partitioned from all others",
        "1500 az1 restarted with an empty disk, while az2 was lagging and az3 was partitioned",
        "2000 the partition of az3 was healed",
    ]


OUTAGE = Violation(
    claim="availability",
    id="availability",
    kind="availability",
    rank="time",
    sentence="",
    start_ns=20_000 * MS,
    end_ns=30_000 * MS,
)


@table(
    "steps, clause",
    {
        "a fault at its start": (
            [fault("kill", 20_100, 31_000, node="n3")],
            " after n3 was killed",
        ),
        "clocks are not preferred": (
            [on_n1("clock-jump", 19_900, 31_000), fault("kill", 20_100, 31_000, node="n3")],
            " after n3 was killed",
        ),
        "the primary died earlier": (
            [on_n1("kill", 15_000, 31_000, was_primary=True)],
            " after n1, the primary, was killed",
        ),
        "a later fault": ([on_n1("kill", 25_000, 31_000, was_primary=True)], ""),
    },
)
def test_the_fault_that_began_an_outage(steps, clause):
    assert tell(steps, violation=OUTAGE)[1] == clause


def test_an_outage_has_its_own_promotions_and_the_last_faults():
    faults = [fault("pause", at, at + 500, node="n4") for at in (1_000, 40_000)]
    story, _ = story_with(faults, [(5_000, "n2"), (25_000, "n3"), (35_000, "n1")], violation=OUTAGE)
    assert [(each.kind, each.time // MS, each.part) for each in story.events] == [
        (Kind.FAULT, 1_000, Part.CONTEXT),
        (Kind.HEALING, 1_500, Part.CONTEXT),
        (Kind.PROMOTION, 25_000, Part.CONTEXT),
    ]


def labels(*steps):
    """Return the story of a history's operations, with `op` for each of them."""
    recorded = recorded_on_shards(steps)
    events = story_of_operations(recorded.pairs, recorded).events
    return ["op" if each.kind is Kind.OPERATION else label_of(each) for each in events]


def at_n2(at, **fields):
    return read(at, [], served_by="n2", **fields)


FIRST, SECOND, LAST = (read(at, []) for at in (1_000, 10_000, 20_000))
ROUTED, FAILED_OVER = primaries((0, "n1")), primaries((0, "n1"), (15_000, "n2"))


@table(
    "steps, expected",
    {
        "no operation": ([pause(5_000)], []),
        "a fault since the previous operation": (
            [FIRST, pause(5_000, 6_000, "n2"), SECOND, pause(15_000), LAST],
            ["op", "op", "n3 was paused", "op"],
        ),
        "or else an earlier one": (
            [FIRST, pause(5_000, 6_000), SECOND, LAST],
            ["op", "n3 was paused", "n3 was resumed", "op", "op"],
        ),
        "a fault that began outweighs one that continued": (
            [pause(500, node="n2"), SECOND, pause(15_000), LAST],
            ["op", "n3 was paused", "op"],
        ),
        "a promotion, without earlier or later faults": (
            [FIRST, pause(5_000, 6_000), SECOND, FAILED_OVER, pause(17_000), at_n2(20_000)],
            ["op", "op", "n2 became the primary", "op"],
        ),
        "a promotion before all operations": (
            [primaries((0, "n2"), (500, "n1")), SECOND, LAST],
            ["op", "op"],
        ),
        "only a reply shows the promotion": (
            [ROUTED, SECOND, at_n2(20_000, role="primary")],
            ["op", "n2 became the primary", "op"],
        ),
        "the reply states no role": ([ROUTED, SECOND, at_n2(20_000)], ["op", "op"]),
        "no routes were recorded": ([SECOND, at_n2(20_000, role="primary")], ["op", "op"]),
        "the client chose the node": (
            [ROUTED, SECOND, replied_by("n2", read(20_000, [], node="n2", role="primary"))],
            ["op", "op"],
        ),
    },
)
def test_operations_without_a_violation(steps, expected):
    assert labels(*steps) == expected


def cut_n1(began):
    return fault("partition", began, 16_000, grudge=CUT)


PAUSE_AND_KILL = {"node": "n1", "paused": ["n3"]}


@table(
    "steps, routes, bounds",
    {
        "the polls allow 2 s": ([], [], (13_000, 15_000)),
        "the successor served earlier": ([at_n2(14_000)], [], (13_000, 14_000)),
        "it refused": ([at_n2(14_000, type="fail")], [], (13_000, 15_000)),
        "it served as a replica": ([at_n2(14_000, node="n2")], [], (13_000, 15_000)),
        "it served in an earlier term": ([at_n2(12_000)], [], (13_000, 15_000)),
        "it followed the old primary's promotion": (
            [],
            [(1_000, "n3"), (14_000, "n1"), (14_500, "n5", "s2"), (18_000, "n1")],
            (14_000, 15_000),
        ),
        "it followed a fault on the old primary": ([cut_n1(14_000)], [], (14_000, 15_000)),
        "a fault on the successor says nothing": (
            [pause(14_000, 14_500, "n2")],
            [],
            (13_000, 15_000),
        ),
        "nor does a fault after its first reply": (
            [at_n2(13_500), cut_n1(14_000)],
            [],
            (13_000, 13_500),
        ),
        "a compound fault counts from its kill": (
            [slow_fault("pause-and-kill", 13_500, 14_000, 16_000, **PAUSE_AND_KILL)],
            [],
            (14_000, 15_000),
        ),
        "unless it began with a partition": (
            [slow_fault("split-and-kill", 13_500, 14_000, 16_000, node="n1", grudge=CUT)],
            [],
            (13_500, 15_000),
        ),
    },
)
def test_the_bounds_of_an_election_that_was_seen_at_15_s(steps, routes, bounds):
    routed = primaries((0, "n1"), (0, "n4", "s2"), (15_000, "n2"), *routes)
    recorded = recorded_on_shards([routed, *steps], THREE_SHARDS, record={"minimized": True})
    promotions = story_of(OUTAGE, recorded).of_kind(Kind.PROMOTION)
    assert [(e.earliest // MS, e.time // MS) for e in promotions if e.node == "n2"] == [bounds]

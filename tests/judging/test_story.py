"""The events that a story selects, their order and their words. Times are in ms.

In each run, n1 acknowledges an element at 10 s, which the final read lacks.
"""

from harness.history.events import FaultBegan, FaultEnded
from harness.judging.story import Kind, story_of, story_of_operations
from harness.judging.story_wording import circumstance_clause, describe_event, label_of
from harness.judging.violations import violations
from tests.support.history_builders import MS
from tests.support.judged_runs import FINAL_MS
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import NODES, change, recorded_on_shards, replicated_run
from tests.support.short_runs import call, event, fault, primaries, read, replied_by, table

CANDIDATE = "  (a candidate for the cause)"
COMMANDS = {"mine": "begin=cut;heal=true;probe=true", "ask": "request=ask"}
CUT = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}


def tell(steps, routes=(), *, writer="n1", minimized=False):
    """Return the lines of the story without those of operations, and its clause for a headline."""
    run = replicated_run(primaries=[(0, "n1"), *routes], fault_commands=COMMANDS)
    run._operations[-1].node = routes[-1][1] if routes else "n1"
    change(run, minimized=minimized)
    for step in (call(10_000, "add", 99, served_by=writer), *steps):
        step(run)
    violation = violations(run.judge(), run.recorded)[0]
    story = story_of(violation, run.recorded)
    events = (each for each in story.events if each.operation is None)
    lines = [f"{round(each.time / MS)} {describe_event(each, story)}" for each in events]
    return lines, circumstance_clause(story, (violation.start_ns, violation.end_ns))


def slow_fault(kind, began, injected, healed, effect=None, arguments=None, **did):
    """A fault whose injection takes time."""

    def add(run):
        change(run, faults=[*run.record.faults, kind])
        run.event(began, FaultBegan(fault=kind, number=99, did=did, arguments=arguments or {}))
        run._operations[-1].time = injected * MS
        run.event(healed, FaultEnded(fault=kind, number=99, effective=True, effect=effect or {}))

    return add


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


def labels(*steps):
    """Return the story of a history's operations, with `op` for each of them."""
    recorded = recorded_on_shards(steps)
    events = story_of_operations(recorded.pairs, recorded).events
    return ["op" if each.kind is Kind.OPERATION else label_of(each) for each in events]


def pause(began, healed=None, node="n3"):
    return fault("pause", began, healed, node=node)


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

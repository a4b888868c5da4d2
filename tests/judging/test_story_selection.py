"""The events in the story of a hand-made violation, and their parts. Times are in ms."""

from harness.history.events import COMPLETED, FaultBegan, NodeRole, RolesSeen
from harness.history.faults import DIED_AFTER_MS
from harness.judging.story import Kind, story_of, story_of_operations
from harness.judging.story_wording import circumstance_clause
from harness.judging.violations import DescribedOp, Violation
from tests.support.history_builders import MS
from tests.support.judged_runs import FINAL_MS
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import NODES, THREE_SHARDS, recorded_on_shards
from tests.support.short_runs import call, event, fault, final, primaries, read, replied_by, table

CUT = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}
LOSS = {"id": "element-lost", "rank": "lost", "value": 99}
OUTAGE = {"id": "availability", "rank": "time", "at": (), "start": 20_000, "end": 30_000}


def story_with(steps, *, at=(10_000, 20_000), start=10_000, end=20_001, whole=False, **fields):
    """Return the story of a violation by the operations sent `at` those times.

    Args:
        whole: The run is minimized.
        **fields: Fields of the `Violation`.
    """
    recorded = recorded_on_shards(steps, THREE_SHARDS, record={"minimized": whole})
    indices = [p.invoke.index for p in recorded.pairs if p.invoke.time / MS in at]
    writes = (each for each in indices if recorded.by_index[each].invoke.f == "add")
    violation = Violation(
        **{"claim": "mine", "id": "mine", "kind": "mine", "rank": "wrong", **fields},
        sentence="",
        operations=[DescribedOp(index=each, what="") for each in indices],
        first=next(writes, None),
        wrong=indices[-1] if indices else None,
        start_ns=start and start * MS,
        end_ns=end and end * MS,
    )
    return story_of(violation, recorded)


def outline(story):
    """Return the time, kind and part of each event but the operations. Context has no mark."""
    events = (each for each in story.events if each.operation is None)
    return [f"{e.time // MS} {e.kind} {e.part}".removesuffix(" context") for e in events]


def routes(*changes):
    return primaries((0, "n1"), (0, "n4", "s2"), *changes)


def roles(*changes):
    seen = [NodeRole(since=at * MS, node=node, role=role) for at, node, role in changes]
    return event(60_000, RolesSeen(changes=seen))


def pause(node, began, healed=None):
    return fault("pause", began, healed, node=node)


def slow(kind, began, injected, **did):
    """A fault whose injection takes time, and which is never healed."""

    def add(run):
        run.fault(kind, began, **did)
        run._operations[-1].time = injected * MS

    return add


def unanswered(at):
    def add(run):
        read(at, [])(run)
        run._operations.pop()

    return add


def without_final_phase(run):
    """Remove the two lines of `FinalBegan` from a run to which nothing else has been added yet."""
    del run._operations[-2:]


FIRST, LAST, LAST_AT_N2 = read(10_000, []), read(20_000, []), read(20_000, [], served_by="n2")
WRITE = call(10_000, "add", 99)
STEADY, TO_N2, SEEN_LATE = routes(), routes((15_000, "n2")), routes((21_000, "n2"))
PAUSES = [pause("n1", 12_000), pause("n3", 13_000)]
MIGRATION = {"node": "n1", "first": 0, "last": 9, "source": "s1", "target": "s2"}
CLOCK_AND_KILL = [fault("clock-jump", 12_000, node="n1"), fault("kill", 13_000, node="n1")]


@table(
    "steps, options, expected",
    {
        "the first fault stands out": (
            [STEADY, *PAUSES],
            {},
            ["12000 fault coincident", "13000 fault"],
        ),
        "a fault on a bystander is omitted": (
            [STEADY, *PAUSES, pause("n1", 14_000)],
            {"nodes": ["n1"]},
            ["12000 fault coincident", "14000 fault"],
        ),
        "so is the failover of another shard": (
            [STEADY, pause("n1", 12_000), fault("failover", 13_000, old="n4", new="n5")],
            {},
            ["12000 fault coincident"],
        ),
        "a kill outweighs a clock": (CLOCK_AND_KILL, {}, ["12000 fault", "13000 fault coincident"]),
        "unless the violation is about time": (
            CLOCK_AND_KILL,
            {"rank": "time"},
            ["12000 fault coincident", "13000 fault"],
        ),
        "a promotion": ([TO_N2], {}, ["15000 promotion coincident"]),
        "it explains no violation about time": ([TO_N2], {"rank": "time"}, []),
        "a promotion seen before the counterexample ends": (
            [SEEN_LATE],
            {"end": 25_000},
            ["21000 promotion coincident"],
        ),
        "a lost update needs no fault": (PAUSES, {"id": "unfenced-update-lost"}, []),
        "nothing coincides with an unknown start": (PAUSES, {"start": None}, []),
        "or an unknown end": (PAUSES, {"end": None}, []),
        "a partition whose kill never came": (
            [fault("cut-and-kill", 12_000, node="n1", grudge=CUT)],
            {},
            ["12000 fault coincident"],
        ),
        "a pause holds once its injection ends": (
            [slow("pause", 12_000, 12_500, node="n1")],
            {},
            ["12500 fault coincident"],
        ),
        "a fault that ended before it was healed": (
            [fault("client-pause", 12_000, 15_000, node="n1", effect={DIED_AFTER_MS: 500})],
            {},
            ["12000 fault coincident", "12500 healing"],
        ),
        "details alone imply no further steps": (
            [slow("command", 12_000, 12_500, behind="n2", cut_off="n3", paused=["n2"])],
            {},
            ["12000 fault coincident"],
        ),
        "a kill stands out, unlike the migration before it": (
            [slow("move-and-kill", 12_000, 12_500, **MIGRATION)],
            {},
            ["12000 preparation", "12500 fault coincident"],
        ),
        "a kill without a recorded preparation": (
            [slow("move-and-kill", 12_000, 12_500, node="n1")],
            {},
            ["12500 fault coincident"],
        ),
    },
)
def test_what_coincides_with_two_reads(steps, options, expected):
    assert outline(story_with([FIRST, LAST, *steps], **options)) == expected


@table(
    "last, expected",
    {
        "as the primary": (LAST_AT_N2, ["20000 promotion coincident"]),
        "as the client's choice": (replied_by("n2", read(20_000, [], node="n2")), []),
    },
)
def test_a_reply_of_a_node_whose_promotion_was_seen_later(last, expected):
    assert outline(story_with([SEEN_LATE, FIRST, last])) == expected


@table(
    "healed, expected, clause",
    {
        "by the last reply": (
            20_001,
            ["12000 fault", "20001 healing coincident"],
            " after n1 was killed and restarted",
        ),
        "after it": (
            25_000,
            ["12000 fault coincident"],
            " after n1 was partitioned from n2 and n3",
        ),
    },
)
def test_a_kill_is_named_only_if_it_may_precede_the_violation(healed, expected, clause):
    story = story_with([FIRST, LAST, fault("cut-and-kill", 12_000, healed, node="n1", grudge=CUT)])
    assert (outline(story), circumstance_clause(story, story.window)) == (expected, clause)


def test_a_single_operation_has_no_earlier_primary_to_replace():
    assert outline(story_with([TO_N2, read(10_000, [], until=20_000)], at=[10_000])) == []


def polled(nodes):
    return event(60_000, nodes.event())


@table(
    "steps, options, expected",
    {
        "a fault that the write survived": (
            [STEADY, pause("n1", 12_000, 13_000), read(15_000, [99]), LAST],
            {},
            [],
        ),
        "a successor that had the write": (
            [
                TO_N2,
                polled(PolledNodes(NODES).promote(15_000, "n2", following="n1", fork=14_000)),
                LAST_AT_N2,
            ],
            {},
            ["15000 promotion"],
        ),
        "a measured cause, although a second primary lacked the write earlier": (
            [
                routes((15_000, "n3")),
                polled(
                    PolledNodes(NODES)
                    .promote(5_000, "n2", following="n1", fork=5_000)
                    .promote(15_000, "n3", following="n1", fork=9_000)
                ),
                read(11_000, [], served_by="n2"),
                read(20_000, [], served_by="n3"),
            ],
            {},
            ["15000 promotion cause"],
        ),
        "an election that may precede the loss": (
            [TO_N2, read(13_500, []), LAST_AT_N2],
            {},
            ["15000 promotion candidate"],
        ),
        "its partition began after the loss": (
            [TO_N2, read(13_500, []), fault("partition", 14_000, grudge=CUT), LAST_AT_N2],
            {},
            ["14000 fault", "15000 promotion"],
        ),
        "the partition that isolated the writer": (
            [
                STEADY,
                fault("partition", 9_000, 11_000, grudge=CUT),
                fault("restart", 12_000, 13_000, node="n1"),
                LAST,
            ],
            {},
            ["9000 fault", "11000 healing", "12000 fault candidate"],
        ),
        "a kill of the successor that had no effect": (
            [TO_N2, fault("kill", 11_000, 11_500, node="n2", effective=False), LAST_AT_N2],
            {},
            ["15000 promotion candidate"],
        ),
        "a migration is a candidate, and a pause is not": (
            [TO_N2, fault("move-slots", 11_000), pause("n1", 14_000), LAST_AT_N2],
            {},
            ["11000 fault candidate", "14000 fault", "15000 promotion candidate"],
        ),
        "the migration before a kill is a candidate too": (
            [STEADY, slow("move-and-kill", 12_000, 12_500, **MIGRATION), LAST],
            {},
            ["12000 preparation candidate", "12500 fault candidate"],
        ),
        "a request without a known successor is one step": (
            [STEADY, slow("failover", 12_000, 12_500, old="n1", new=None), LAST],
            {},
            ["12500 promotion candidate"],
        ),
        "only replies show a promotion, which preceded the write": (
            [STEADY, read(5_000, []), read(20_000, [], served_by="n2", role="primary")],
            {"at": (5_000, 10_000, 20_000), "writer": "n2"},
            ["10000 promotion"],
        ),
        "a violation about time has no cause": (
            [TO_N2, LAST_AT_N2],
            {"rank": "time"},
            ["15000 promotion"],
        ),
    },
)
def test_the_candidates_for_a_lost_write(steps, options, expected):
    fields = {**LOSS, **options}
    write = call(10_000, "add", 99, served_by=fields.pop("writer", "n1"), role="primary")
    assert outline(story_with([write, *steps], **fields)) == expected


def test_a_kill_stands_for_the_migration_that_prepared_it():
    steps = [STEADY, WRITE, slow("move-and-kill", 12_000, 12_500, **MIGRATION), LAST]
    notable = story_with(steps, **LOSS).notable((10_000 * MS, 20_001 * MS))
    assert [each.kind for each in notable] == [Kind.FAULT]


REFUSED = fault("failover", 12_000, old="n1", new=None)
DEMOTED = roles((0, "n1", "primary"), (4_000, "n1", None), (5_000, "n1", "replica"))


@table(
    "steps, options, expected",
    {
        "a fault on any node may begin it": (
            [pause("n3", 20_000, 25_000)],
            {"nodes": ["n1"]},
            ["20000 fault coincident", "25000 healing"],
        ),
        "one fault of its start, and the last two": (
            [pause("n3", at) for at in (20_000, 20_100, 22_000, 23_000, 24_000)],
            {},
            ["20000 fault coincident", "23000 fault", "24000 fault"],
        ),
        "faults that ended before its origin are omitted": (
            [pause("n3", 5_000, 6_000), pause("n3", 8_000, 9_000), pause("n3", 20_000, 25_000)],
            {},
            ["20000 fault coincident", "25000 healing"],
        ),
        "its first write was sent just before the fault": (
            [pause("n3", 8_000, 9_000), pause("n3", 20_001, 25_000)],
            {},
            ["20001 fault coincident", "25000 healing"],
        ),
        "without an end, all faults precede it": (
            [pause("n3", 40_000)],
            {"end": None},
            ["40000 fault"],
        ),
        "a request that promoted nobody": ([REFUSED], {}, ["12000 fault"]),
        "the same in a minimized run": ([REFUSED], {"whole": True}, ["12000 fault"]),
        "a demotion": ([DEMOTED], {}, []),
        "a demotion in a minimized run": ([DEMOTED], {"whole": True}, ["5000 demotion"]),
        "an earlier migration is no candidate": (
            [slow("move-and-kill", 12_000, 12_500, **MIGRATION)],
            {},
            ["12000 preparation", "12500 fault"],
        ),
        "an operation between a request and its promotion": (
            [slow("failover", 15_000, 15_010, old="n1", new="n2"), read(15_005, [])],
            {"whole": True},
            ["15000 request", "15010 promotion"],
        ),
    },
)
def test_the_events_of_an_outage(steps, options, expected):
    assert outline(story_with([STEADY, *steps], **{**OUTAGE, **options})) == expected


def listed(steps, at, **fields):
    """Return the times of the operations in the story of a minimized run."""
    story = story_with(steps, at=at, whole=True, **fields)
    return [each.time // MS for each in story.of_kind(Kind.OPERATION)]


def test_a_minimized_run_without_a_final_phase_has_all_operations():
    assert listed([without_final_phase, WRITE, LAST], [20_000], claim="loss") == [10_000, 20_000]


def test_a_minimized_loss_has_the_first_three_final_reads():
    reads = [final([], after, key=after) for after in (10, 20, 30, 40)]
    times = listed([WRITE, *reads], [10_000], claim="loss")
    assert times == [10_000, FINAL_MS + 10, FINAL_MS + 20, FINAL_MS + 30]


def test_of_the_final_phase_only_writes_to_the_listed_reads_are_added():
    steps = [
        lambda run: run.operation(FINAL_MS + 5, "flush", None),
        call(FINAL_MS + 10, "add", 1, key=0),
        call(FINAL_MS + 20, "add", 1, key=2),
        final([], 30, key=0),
        *(final([], 40 + 10 * key, key=key) for key in range(3)),
    ]
    times = listed(steps, [FINAL_MS + 40, FINAL_MS + 50])
    assert times == [FINAL_MS + 10, FINAL_MS + 40, FINAL_MS + 50]


@table(
    "steps, expected",
    {
        "an operation without a reply": (
            [unanswered(10_000), pause("n1", 12_000), LAST],
            ["12000 fault"],
        ),
        "an unknown node between two primaries": (
            [
                STEADY,
                FIRST,
                read(12_000, [], served_by=None),
                read(20_000, [], served_by="n2", role="primary"),
            ],
            ["20000 promotion"],
        ),
        "the primary of another shard": (
            [routes((5_000, "n5", "s2")), FIRST, read(20_000, [], served_by="n5")],
            [],
        ),
        "a migration promotes nobody": (
            [
                STEADY,
                fault("move-slots", 1_000, 2_000),
                FIRST,
                read(20_000, [], served_by="n4", role="primary"),
            ],
            [],
        ),
        "neither another shard's promotion nor a later one": (
            [routes((5_000, "n2"), (7_000, "n5", "s2"), (40_000, "n1")), FIRST, LAST_AT_N2],
            ["5000 promotion"],
        ),
    },
)
def test_the_change_of_the_serving_node(steps, expected):
    recorded = recorded_on_shards(steps, THREE_SHARDS)
    assert outline(story_of_operations(recorded.pairs, recorded)) == expected


def timed_out_request(run):
    began = FaultBegan(fault="failover", number=9, did={"old": "n1", "new": "n2"})
    run.event(14_000, began, "timeout")


REQUEST = slow("failover", 14_000, 15_000, old="n1", new="n2")
KILLED_IN_BACKGROUND = {COMPLETED: {"after_ms": 1_000, "did": {"node": "n1"}}}


@table(
    "steps, bounds",
    {
        "a request, although the old primary was seen later": (
            [primaries((0, "n3"), (14_500, "n1")), REQUEST],
            (14_000, 15_000),
        ),
        "a request, although the old primary was killed later": (
            [STEADY, fault("pause-and-kill", 13_500, 16_000, effect=KILLED_IN_BACKGROUND), REQUEST],
            (14_000, 15_000),
        ),
        "a request that timed out may be executed late": (
            [STEADY, timed_out_request],
            (14_000, 24_000),
        ),
        "an unknown predecessor is not an unknown successor": (
            [
                fault("failover", 4_000, old="n1", new=None),
                roles((0, "n2", "replica"), (15_000, "n2", "primary")),
            ],
            (13_000, 15_000),
        ),
        "a fault before the old primary's term says nothing": (
            [
                primaries((0, "n3"), (14_000, "n1"), (15_000, "n2")),
                pause("n1", 13_200, 13_500),
                pause("n1", 14_500),
            ],
            (14_500, 15_000),
        ),
        "a partition that spared the old primary": (
            [TO_N2, slow("split-and-kill", 13_500, 14_000, node="n1", grudge={"n2": ["n3"]})],
            (14_000, 15_000),
        ),
        "a plain kill may act at once": (
            [TO_N2, slow("kill", 13_500, 14_000, node="n1")],
            (13_500, 15_000),
        ),
    },
)
def test_the_bounds_of_a_promotion(steps, bounds):
    promotions = story_with(steps, whole=True, **OUTAGE).of_kind(Kind.PROMOTION)
    assert [(e.earliest // MS, e.time // MS) for e in promotions if e.node == "n2"] == [bounds]


def power(node, began, lost_bytes=0):
    return fault("power", began, began + 100, nodes=[node], effect={"lost_bytes": lost_bytes})


def test_an_outage_keeps_the_fault_that_preceded_its_start():
    steps = [power("n1", 18_000), *(pause("n3", at) for at in range(22_000, 26_000, 1000))]
    assert outline(story_with(steps, **OUTAGE))[:2] == ["18000 fault", "18100 healing"]


def test_a_restart_is_listed_if_the_node_exits_at_the_same_time():
    crash = {"id": "data-refused", "rank": "crash", "nodes": ["n1"], "at": ()}
    story = story_with([power("n1", 18_000)], **crash, start=18_100, end=18_100)
    assert outline(story) == ["18000 fault", "18100 healing"]


def test_a_loss_keeps_the_power_failure_that_damaged_a_replica():
    steps = [call(10_000, "add", 99), power("n2", 12_000, 9), power("n1", 15_000), read(20_000, [])]
    assert "12000 fault" in outline(story_with([routes(), *steps], **LOSS))


def test_a_minimized_story_ends_at_the_violation():
    steps = [call(10_000, "add", 99), pause("n1", 12_000, 12_100), read(20_000, [])]
    story = story_with([*steps, read(21_000, []), pause("n1", 22_000)], whole=True, **LOSS)
    assert [each.time // MS for each in story.events] == [10_000, 12_000, 12_100, 20_000]

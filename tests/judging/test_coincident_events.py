"""Which faults and promotions a story may name. Times are in ms."""

from harness.account.faults import Faults
from harness.account.loss_causes import Visit
from harness.account.primary_changes import Change, PrimaryChanges
from harness.judging import causes
from tests.support.history_builders import MS
from tests.support.replicated_runs import THREE_SHARDS, recorded_on_shards
from tests.support.short_runs import fault, primaries, table

SPAN = 10_000 * MS, 20_000 * MS


def run(*steps, changes=()):
    routes = primaries((0, "n1"), (0, "n4", "s2"), *changes)
    return recorded_on_shards([routes, *steps], THREE_SHARDS)


def on(node, began, healed=None, kind="pause", **details):
    return fault(kind, began, healed or began + 500, node=node, **details)


def cut(sender, receiver, began=9_000, healed=11_000):
    return fault("partition", began, healed, grudge={receiver: [sender], "n7": ["n6"]})


def starts(*faults):
    return [each.began // MS for each in faults if each]


@table(
    "changes, end_ms, exposed_by, expected",
    {
        "within the span": ([(15_000, "n2")], 20_000, None, ["n2"]),
        "before it": ([(9_000, "n2")], 20_000, None, []),
        "seen after it": ([(21_000, "n2")], 20_000, None, []),
        "the successor replied within it": ([(21_000, "n2")], 20_000, "n2", ["n2"]),
        "it was promoted after that reply": ([(23_000, "n2")], 30_000, "n2", []),
        "after the violation had arisen": ([(15_000, "n2")], 12_000, None, []),
        "in another shard": ([(15_000, "n5", "s2")], 20_000, None, []),
        "only the writer's own": ([(5_000, "n2"), (15_000, "n1")], 20_000, None, []),
        "away and back": ([(12_000, "n2"), (15_000, "n1")], 20_000, None, ["n2", "n1"]),
    },
)
def test_promotions_during_a_counterexample(changes, end_ms, exposed_by, expected):
    found = causes.promotions_during(run(changes=changes), SPAN, end_ms * MS, "n1", exposed_by)
    assert [each.new for each in found] == expected


def test_a_request_without_a_known_successor_is_no_promotion():
    recorded = run(fault("failover", 10_000, 11_000, old="n1"))
    assert causes.promotions_during(recorded, SPAN, SPAN[1], "n1", None) == []
    assert not causes.is_within(Change("n1", None, SPAN[0], 2 * SPAN[1]), SPAN, None)


@table(
    "faults, nodes, expected_ms",
    {
        "a kill comes first": ([on("n1", 11_000), on("n2", 12_000, kind="kill")], (), [12_000]),
        "then a fault that began": ([on("n1", 9_000, 11_000), on("n2", 12_000)], (), [12_000]),
        "then one on the node": ([on("n2", 11_000), on("n1", 12_000)], (), [12_000]),
        "on a bystander": ([on("n2", 11_000)], ["n1"], []),
        "on another shard's primary": ([on("n4", 11_000)], ["n1"], []),
        "on the primary and a bystander": (
            [fault("pause", 11_000, 12_000, nodes=["n1", "n3"])],
            ["n2"],
            [11_000],
        ),
    },
)
def test_the_most_notable_fault(faults, nodes, expected_ms):
    found = causes.notable_fault(run(*faults), *SPAN, "n1", timed=False, nodes=nodes)
    assert starts(found) == expected_ms


STOP = on("n1", 5_000, 15_000, was_primary=True)


@table(
    "stop, changes, expected_ms",
    {
        "it has no successor": (STOP, [], [5_000]),
        "a replica was stopped": (on("n2", 5_000, 15_000, was_primary=False), [], []),
        "it had resumed": (on("n1", 5_000, 9_000, was_primary=True), [], []),
        "it had been replaced": (STOP, [(6_000, "n5", "s2"), (7_000, "n2")], []),
        "it is replaced later": (STOP, [(12_000, "n2")], [5_000]),
        "it was replaced in an earlier term": (STOP, [(1_000, "n2"), (2_000, "n1")], [5_000]),
        "another primary was replaced": (STOP, [(7_000, "n5", "s2")], [5_000]),
    },
)
def test_the_fault_that_keeps_a_primary_stopped_at_10_s(stop, changes, expected_ms):
    found = causes.stop_of_unreplaced_primary(run(stop, changes=changes), 10_000 * MS)
    assert starts(found) == expected_ms


REQUEST = fault("failover", 10_000, 10_100, old="n1", new="n2")
RETURN = [(3_000, "n3"), (5_000, "n1")]


@table(
    "faults, changes, expected_ms",
    {
        "on the old primary": ([on("n1", 1_000), on("n1", 9_000)], [], [9_000]),
        "on both primaries": ([on("n1", 9_000), on("n2", 9_200)], [], [9_000, 9_200]),
        "twice on the old primary": ([on("n1", 9_000), on("n1", 9_200)], [], [9_000, 9_200]),
        "on another node": ([on("n3", 9_000)], [], []),
        "on a link of the old primary": ([cut("n1", "n3")], [], [9_000]),
        "on other links": ([cut("n3", "n5")], [], []),
        "the last on the old primary": (
            [on("n1", 1_000), on("n1", 2_000), on("n3", 3_000)],
            [],
            [2_000],
        ),
        "before that primary's term": ([on("n1", 1_000)], RETURN, []),
        "during its term": (
            [on("n1", 6_000)],
            [*RETURN, (7_000, "n5", "s2"), (20_000, "n1")],
            [6_000],
        ),
        "a request needs no fault": ([on("n1", 9_000), REQUEST], [], []),
    },
)
def test_the_faults_behind_the_promotion_of_n2_at_10_s(faults, changes, expected_ms):
    recorded = run(*faults, changes=[*changes, (10_000, "n2")])
    change = next(each for each in PrimaryChanges.of(recorded).changes if each.new == "n2")
    assert starts(*causes.faults_behind(change, recorded)) == expected_ms


@table("link, expected_ms", {"from it": (("n1", "n2"), [9_000]), "to it": (("n2", "n1"), [])})
def test_only_a_link_from_the_writer_isolates_a_write(link, expected_ms):
    write = Visit("n1", 10_000 * MS, 10_001 * MS)
    assert starts(*causes.faults_that_isolated(write, run(cut(*link)))) == expected_ms


def test_no_fault_hits_an_unknown_node():
    (partition,) = Faults.of(run(cut("n1", "n2")))
    assert not causes.hits(partition, None)


@table(
    "step, change, expected_ms",
    {
        "an election may be seen late": (
            fault("pause", 9_100, 9_200, node="n2"),
            Change("n1", "n2", 9_900 * MS, 10_000 * MS),
            [9_100],
        ),
        "a request does not explain itself": (fault("failover", 10_000, old="n1"), None, []),
    },
)
def test_the_faults_behind_a_promotion_that_routes_do_not_show(step, change, expected_ms):
    recorded = run(step)
    change = change or PrimaryChanges.of(recorded).changes[0]
    assert starts(*causes.faults_behind(change, recorded)) == expected_ms

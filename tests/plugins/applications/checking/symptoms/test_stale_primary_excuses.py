"""When writes to n1 fail `stale-primary`, after n2 replaced it at 11 s."""

from harness.history.events import NodeRole, RolesSeen
from tests.support.application.judged_runs import ClientRun, assert_result, ns
from tests.support.redis_plugin.judged_runs import table


def writing(stale, later=(), *, discovers=True, **spec):
    writes = {
        node: [(ns(a), ns(b)) for a, b in spans] for node, spans in [("n1", stale), ("n2", later)]
    }
    run = ClientRun({"writes": writes, "discovers": discovers}, **spec)
    run.fail_over(11_000)
    return run


@table(
    ("stale", "options", "expected"),
    {
        "for 3 s": ([(5, 14)], {}, "failed"),
        "for less": ([(5, 13.999)], {}, "passed"),
        "without topology discovery": ([(5, 20)], {"discovers": False}, "possible"),
        "for 3 s after being idle": ([(5, 9), (20, 23)], {}, "failed"),
        "for less after being idle": ([(5, 9), (20, 22.999)], {}, "possible"),
        "until --max-recovery": ([(5, 20)], {"max_recovery_s": 9}, "failed"),
        "within it, and then to n2": (
            [(5, 19)],
            {"max_recovery_s": 9, "later": [(20, 30)]},
            "possible",
        ),
        "within it, and then not at all": ([(5, 19)], {"max_recovery_s": 9}, "unknown"),
        "within it after being idle": ([(15, 23)], {"max_recovery_s": 9}, "unknown"),
    },
)
def test_a_client_that_can_know_the_new_primary_must_switch(stale, options, expected):
    assert_result(writing(stale, **options), "stale-primary", expected)


@table(
    ("demoted", "expected"),
    {
        "after 3 s": (14, "failed"),
        "earlier": (13.999, "passed"),
        "before the promotion": (11, "passed"),
    },
)
def test_writes_to_a_demoted_node_do_not_count(demoted, expected):
    run = writing([(5, 30)])
    run.event(61_900, RolesSeen(changes=[NodeRole(since=ns(demoted), node="n1", role="replica")]))
    assert_result(run, "stale-primary", expected)


@table(("promoted", "expected"), {"after 5 s": (16, "failed"), "earlier": (15.999, "passed")})
def test_a_client_may_learn_of_a_second_promotion_2_s_early(promoted, expected):
    run = writing([(5, 30)])
    run.fail_over(promoted * 1000, node="n1")
    assert_result(run, "stale-primary", expected)

"""When reconnections fail `session-state`, or `connection-leak` under --fail-on."""

from harness.plugins.applications.history.session_continuity import LostState, SessionContinuity
from tests.support.application.judged_runs import ClientRun, assert_result, ns
from tests.support.redis_plugin.judged_runs import table


@table(
    ("ended", "resumed", "harmed", "expected"),
    {
        "harm within 5.25 s": (10, 16.25, True, "failed"),
        "a later connection": (10, 16.251, True, "possible"),
        "no harm": (10, 12, False, "possible"),
        "a break before the first fault": (9.999, 12, True, "passed"),
    },
)
def test_lost_state_fails_only_with_harm_on_a_prompt_successor(ended, resumed, harmed, expected):
    lost = LostState(
        kind="database",
        connection=1,
        successor=2,
        ended=ns(ended),
        resumed=ns(resumed),
        what="wrote to database 0",
        harmed=harmed,
    )
    run = ClientRun()
    run.event(61_900, SessionContinuity(lost=[lost]))
    assert_result(run, "session-state", expected)


@table(
    ("levels", "expected"),
    {
        "three increases": ([1, 2, 3, 4], "failed"),
        "two increases": ([1, 2, 3, 3], "passed"),
        "only two faults": ([1, 2, 3], "unknown"),
        "increases after half of the faults": ([1, 1, 1, 1, 2, 3, 4], "failed"),
        "increases after fewer": ([1, 1, 1, 1, 1, 2, 3, 4], "passed"),
        "an increase after the last but one": ([1, 2, 3, 4, 4], "failed"),
        "a pool that reached its limit": ([1, 2, 3, 4, 4, 4], "passed"),
        "a count that also falls": ([1, 2, 3, 2, 3], "passed"),
    },
)
def test_a_leak_needs_steady_growth_over_three_faults(levels, expected):
    """`levels` are the numbers of connections at the start and after each fault."""
    run = ClientRun(outage=None, fail_on=("connection-leak",))
    for number in range(1, len(levels)):
        run.fault("partition", 4000 * number, 4000 * number + 100, node="n1")
    samples = [(ns(4 * number), level) for number, level in enumerate(levels)]
    run.event(61_900, SessionContinuity(open_connections=samples))
    assert_result(run, "connection-leak", expected)

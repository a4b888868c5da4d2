"""When an undelivered item fails `lost-items`. The fault lasts from 10 to 11 s."""

from harness.plugins.applications.history.client_activity import (
    HiddenScript,
    ItemIncident,
    ItemSummary,
    LostPop,
    QueueBalance,
)
from tests.support.application.judged_runs import ClientRun, assert_result, ns
from tests.support.redis_plugin.judged_runs import table


def item(fate="dropped", at=10.5, *, since=None, **fields):
    """Return an item that was added at 5 s, and that met its fate at `at`."""
    added = ns(5)
    return ItemIncident(
        key="jobs",
        fate=fate,
        added=added,
        answered=(added, added),
        since=ns(since or at),
        until=ns(at),
        **fields,
    )


def pop(limit=1, after=0, **fields):
    return LostPop(
        command="LPOP",
        connection=1,
        node="n1",
        since=ns(10),
        until=ns(10.5),
        limit=limit,
        after=ns(after),
        **fields,
    )


def run_of(*items, queue=None, **options):
    fields = {"added": len(items), "unreceived": list(items), **(queue or {})}
    balance = QueueBalance(key="jobs", raw_key="jobs", **fields)
    run = ClientRun({"items": ItemSummary(balances=[balance])}, **options)
    run.send(4999, "RPUSH jobs a", 1)
    return run


@table(
    ("incident", "options", "expected"),
    {
        "dropped in the fault": (item(), {}, "failed"),
        "dropped before it": (item(at=9.999), {}, "passed"),
        "dropped 1 s after it": (item(at=12), {}, "failed"),
        "dropped later": (item(at=12.001), {}, "passed"),
        "dropped 0.25 s before the exit": (item(at=39.75), {"outage": (39, 39.5)}, "failed"),
        "dropped during the exit": (item(at=39.751), {"outage": (39, 39.5)}, "possible"),
        "recoverable": (item(may_recover=True), {}, "possible"),
        "perhaps restored": (item(may_be_restored=True), {}, "unknown"),
        "perhaps restored, and recoverable": (
            item(may_be_restored=True, may_recover=True),
            {},
            "possible",
        ),
        "covered by --may-lose": (item(), {"may_lose": ("jobs",)}, "passed"),
        "perhaps restored, under --may-lose": (
            item(may_be_restored=True),
            {"may_lose": ("jobs",)},
            "passed",
        ),
        "another queue's --may-lose": (item(), {"may_lose": ("other",)}, "failed"),
        "protected by --must-keep": (
            item(),
            {"may_lose": ("*",), "must_keep": ("jobs",)},
            "failed",
        ),
        "skipped": (item("skipped"), {}, "failed"),
        "recovered": (item("recovered"), {}, "passed"),
        "deleted": (item("deleted"), {}, "passed"),
        "stranded for 5.25 s": (item("stranded", 34.75), {"outage": (34, 35)}, "failed"),
        "stranded for less": (item("stranded", 34.751), {"outage": (34, 35)}, "possible"),
        "stranded within --max-recovery": (item("stranded"), {"max_recovery_s": 30}, "unknown"),
    },
)
def test_an_item_fails_only_if_a_fault_certainly_lost_it(incident, options, expected):
    assert_result(run_of(incident, **options), "lost-items", expected)


@table(
    ("fate", "queue", "expected"),
    {
        "an unanswered pop": ("missing", {"pops": [pop()]}, "failed"),
        "no such pop": ("missing", {}, "passed"),
        "a pop before it was at the head": ("missing", {"pops": [pop(after=5.001)]}, "passed"),
        "a pop as it was at the head": ("missing", {"pops": [pop(after=5)]}, "failed"),
        "a move": ("missing", {"pops": [pop(is_move=True)]}, "passed"),
        "a pop that may have stored it": ("missing", {"pops": [pop(may_recover=True)]}, "possible"),
        "a command that may be no pop": ("missing", {"pops": [pop(None)]}, "unknown"),
        "a queue that is also trimmed": (
            "missing",
            {"pops": [pop()], "is_exact": False},
            "unknown",
        ),
        "a queue that was deleted later": ("cleared", {"pops": [pop()]}, "unknown"),
        "an item without an outcome": ("deleted", {"added": 2}, "unknown"),
    },
)
def test_a_missing_item_fails_only_if_a_pop_must_have_taken_it(fate, queue, expected):
    assert_result(run_of(item(fate, 30, since=5), queue=queue), "lost-items", expected)


def test_a_failure_names_the_innocent_explanation():
    why = run_of(item()).judge().claims["lost-items"].why
    assert "no fault if the application recovers such items elsewhere; --may-lose" in why


@table(("lost", "expected"), {"retained": (0, "failed"), "lost": (1, "passed")})
def test_an_item_that_the_database_lost_is_not_blamed_on_the_application(lost, expected):
    run = run_of(item("missing", 30, since=5), queue={"pops": [pop()]}, max_loss_s=10)
    run.fail_over(11_000, lost)
    assert_result(run, "lost-items", expected)


@table(
    ("source", "keys", "at", "expected"),
    {
        "a pop": ("redis.call('RPOP', k)", ["jobs"], 10.5, "unknown"),
        "a pop without a fault": ("redis.call('RPOP', k)", ["jobs"], 20, "passed"),
        "a read and a removal": (
            "redis.call('ZRANGE', k) redis.call('ZREM', k)",
            ["jobs"],
            10.5,
            "unknown",
        ),
        "only a read": ("redis.call('ZRANGE', k)", ["jobs"], 10.5, "passed"),
        "a computed command": ("redis.call(ARGV[1], k)", ["jobs"], 10.5, "unknown"),
        "only keys of --may-lose": (None, ["cache"], 10.5, "passed"),
        "also another key": (None, ["cache", "jobs"], 10.5, "unknown"),
        "no declared key": (None, [], 10.5, "unknown"),
    },
)
def test_an_untraced_script_without_a_reply_may_have_taken_items(source, keys, at, expected):
    call = HiddenScript(script="abc", keys=keys, since=ns(at), until=ns(at))
    run = ClientRun({"items": ItemSummary(hidden=[call])}, may_lose=("cache",))
    run.traffic["scripts"] = {"abc": source} if source else {}
    assert_result(run, "lost-items", expected)


@table(
    ("at", "fail_on", "expected"),
    {
        "in the fault": (10.5, (), "possible"),
        "under --fail-on": (10.5, ("duplicate-deliveries",), "failed"),
        "without a fault": (20, ("duplicate-deliveries",), "unknown"),
    },
)
def test_a_duplicate_is_only_a_warning(at, fail_on, expected):
    run = ClientRun({"items": ItemSummary(incidents=[item("duplicated", at)])}, fail_on=fail_on)
    assert_result(run, "duplicate-deliveries", expected)

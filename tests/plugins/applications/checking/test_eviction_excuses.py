"""Which missing keys of an application the counted evictions explain."""

from harness.history.events import Evicted, EvictionPeriod
from tests.support.application.judged_runs import (
    ApplicationRun,
    ns,
)
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import assert_exit_code, set_aside, table


def period(since, until, keys=1, policy="allkeys-lru"):
    return EvictionPeriod(ns(since), ns(until), keys, policy)


@table(
    ("evictions", "options", "expected"),
    {
        "an eviction in between": (period(12, 13), {}, VALID),
        "a period that ends with the write": (period(5, 10), {}, VALID),
        "an earlier period": (period(5, 9.999), {}, INVALID),
        "a period that begins with the reply": (period(20, 25), {}, VALID),
        "a later period": (period(20.001, 25), {}, INVALID),
        "another shard's node": (period(12, 13), {"node": "n9"}, INVALID),
        "two keys for two evictions": (period(12, 13, 2), {"keys": "ab"}, VALID),
        "two keys for one eviction": (period(12, 13), {"keys": "ab"}, INVALID),
        "a volatile policy and a TTL": (
            period(12, 13, 1, "volatile-lru"),
            {"ttl": "EX 900"},
            VALID,
        ),
        "a volatile policy and no TTL": (period(12, 13, 1, "volatile-lru"), {}, INVALID),
        "a key of --must-keep": (period(12, 13), {"must_keep": ("a",)}, INVALID),
        "another key of --must-keep": (period(12, 13), {"must_keep": ("anchor",)}, VALID),
        "an uncounted period": (period(12, 13, None), {}, UNKNOWN),
        "an uncounted period and --may-lose": (period(12, 13, None), {"may_lose": ("a",)}, VALID),
    },
)
def test_an_eviction_explains_one_key_that_it_can_have_removed(evictions, options, expected):
    """Keys are written at 10 s, and found missing at 20 s."""
    spec = {name: options[name] for name in options.keys() & {"must_keep", "may_lose"}}
    run, keys = ApplicationRun(**spec), options.get("keys", "a")
    for key in keys:
        run.send(10_000, f"SET {key} 1 {options.get('ttl', '')}")
        run.send(19_999, f"GET {key}", None)
    run.send(30_000, "GET anchor", "1")
    node, count = options.get("node", "n1"), evictions.keys or 0
    run.event(61_900, Evicted(node=node, keys=count, policy=evictions.policy, periods=[evictions]))
    results = run.judge()
    assert_exit_code(results, "kept-writes", expected)
    if expected == VALID and count:
        assert set_aside(results, "kept-writes") == {"eviction": len(keys)}
    if "must_keep" in options and expected == INVALID:
        assert set_aside(results, "kept-writes") == {}

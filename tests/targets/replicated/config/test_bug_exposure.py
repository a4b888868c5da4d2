"""The bugs of the track record are named for exactly the versions and settings that have them."""

import pytest

from harness.history.record import Setting
from targets.replicated.config.bug_exposure import exposed_bugs

ALWAYS = {"appendonly": "yes", "appendfsync": "always"}
THREADS, AOF = {**ALWAYS, "io-threads": "4"}, {"appendonly": "yes"}


@pytest.mark.parametrize(
    ("reference", "version", "values", "is_named"),
    [
        ("redis-io-threads", "redis 8.8.0", THREADS, True),
        ("redis-io-threads", "redis 7.4.7", THREADS, False),
        ("redis-io-threads", "valkey 9.1.2", THREADS, False),
        ("redis-io-threads", "redis 8.8.0", ALWAYS, False),
        ("redis-io-threads", "redis 8.8.0", {**THREADS, "appendfsync": "everysec"}, False),
        ("valkey 4342", "valkey 9.0.3", AOF, True),
        ("valkey 4342", "valkey 9.1.2", AOF, False),
        ("valkey 4342", "redis 7.0.15", {"appendonly": "no"}, False),
        ("aof-zero-tail", "valkey 9.1.0", AOF, True),
        ("aof-zero-tail", "redis 8.8.0", ALWAYS, False),
        ("aof-zero-tail", "redis 8.8.0", {**ALWAYS, "no-appendfsync-on-rewrite": "yes"}, True),
        ("aof-zero-tail", "redis 8.8.0", {**AOF, "aof-load-corrupt-tail-max-size": "4kb"}, False),
        ("redis 10737", "redis 7.0.0", AOF, True),
        ("redis 10737", "redis 7.0.4", AOF, False),
        ("redis 9993", "redis 6.2.6", {"min-replicas-to-write": "1"}, True),
        ("redis 9993", "redis 7.0.0", {"min-replicas-to-write": "1"}, False),
        ("valkey 3983", "redis 7.0.15", AOF, False),
    ],
)
def test_a_bug_needs_its_version_and_its_settings(reference, version, values, is_named):
    settings = {name: Setting(name, value, "redis.conf:1") for name, value in values.items()}
    findings = exposed_bugs(version, settings, is_default_user_off=False)
    assert any(reference in each.text for each in findings) is is_named

"""Tests server versions, and the version ranges of known bugs."""

import pytest

from harness.redis.info import parse_info_fields
from harness.redis.known_bugs import KNOWN_BUGS, WAKEUP_RESTARTS_TIMEOUT
from harness.redis.version import Version, version_in_info


@pytest.mark.parametrize(
    ("field", "own", "imitated"),
    [
        ("gcc_version:12.2.0", "redis 7.2.4", "redis 7.2.4"),
        ("valkey_version:9.1.0", "valkey 9.1.0", "valkey 9.1.0"),
        ("kvrocks_version:2.14.0", "kvrocks 2.14.0", "redis 7.2.4"),
    ],
)
def test_info_names_the_product_and_the_version_that_it_imitates(field, own, imitated):
    info = parse_info_fields(f"# Server\r\nredis_version:7.2.4\r\n{field}\r\n")
    assert (version_in_info(info), version_in_info(info, imitated=True)) == (own, imitated)


def test_a_range_includes_its_first_release_and_excludes_the_fix():
    texts = ["Redis 7.0.15", "Redis 7.2", "redis 7.2.4", "Redis 7.2.5", "Redis 7.2.10"]
    assert [t for t in texts if WAKEUP_RESTARTS_TIMEOUT.affects(Version.parse(t))] == texts[1:3]


@pytest.mark.parametrize("text", ["", "unknown version", "dragonfly df-v1.30.0", "mine 7.0.0"])
def test_other_products_have_no_features_or_bugs_of_redis(text):
    version = Version.parse(text)
    assert not version.since((0, 0), (0, 0))
    assert not any(bug.affects(version) for bug in KNOWN_BUGS)

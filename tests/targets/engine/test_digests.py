"""Tests the value digests that the model uses to evaluate IFDEQ and IFDNE."""

import pytest

from harness.plugins.applications.models.recorded import RecordedCommands
from harness.redis.version import Version
from targets.engine.history_encoding import shorten_reply_string

# The reply of Redis 8.8.0 to DIGEST for the value `bytes(range(n))`, by n.
DIGESTS = {
    0: "2d06800538d394c2",
    2: "d6645fc3051a9457",
    7: "0cd2084a62406b69",
    12: "5ace6a511c10894b",
    17: "9ef341a99de37328",
    100: "004e4f921a64bd1c",
    150: "6ce36f04dce72352",
    240: "375a384d957fe865",
}


@pytest.mark.parametrize(
    ("old", "condition", "after"),
    [
        ("", ("IFDEQ", DIGESTS[0]), {"new"}),
        ("", ("IFDNE", DIGESTS[0]), {""}),
        ("", ("IFDEQ", DIGESTS[2]), {""}),
        ("", ("IFDNE", DIGESTS[2]), {"new"}),
        ("", ("IFDEQ", "short"), {"", "new"}),
        (shorten_reply_string("x" * 241), ("IFDEQ", DIGESTS[0]), {"", "new"}),
        ("x" * 241, ("IFDNE", DIGESTS[0]), {"new"}),
        *(((bytes(range(n)).decode("latin-1"),), ("IFDEQ", DIGESTS[n]), {"new"}) for n in DIGESTS),
    ],
)
def test_unanswered_conditional_set_has_one_outcome_if_the_digest_is_known(old, condition, after):
    def is_possible_value(value):
        keyspace = RecordedCommands(Version("redis", (8, 8))).keyspace()
        for command in [("SET", "k", old), ("SET", "k", "new", *condition)]:
            keyspace.execute("write", (command, None, 0, 1), False)
        return keyspace.execute("read", (("GET", "k"), value, 2, 3), True)

    assert set(filter(is_possible_value, ["", "new"])) == after

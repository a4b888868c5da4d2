"""Tests the descriptions of faults and run events."""

from typing import Any

import pytest

from harness.history.events import Event, Healed, ReplicasCompared, RunEventPayload, Settled
from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from harness.report.event_descriptions import describe_run_event
from harness.wording.sentences import (
    describe_fault_action,
    describe_fault_effect,
    format_byte_size,
    format_count,
    join_with_and,
)

N1_ISOLATED = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}
OFFSETS = {"old": "n1", "new": "n2", "old_offset": 21688, "new_offset": 13009}


@pytest.mark.parametrize(
    ("fault", "details", "sentence"),
    [
        (
            "failover",
            {**OFFSETS, "separated": True, "repointed": ["n3"]},
            "n2 was promoted, 8.7 kB behind the old primary",
        ),
        ("failover", {"old": "n1", "new": None}, "no node was promoted"),
        (
            "partition-one",
            {"kind": "one", "grudge": N1_ISOLATED},
            "n1 was partitioned from n2 and n3",
        ),
        ("partition", {"grudge": {"n1": ["n2"]}}, "traffic from n2 to n1 was blocked"),
        (
            "partition-client",
            {"grudge": {"c1": ["n1"], "n1": ["c1"]}},
            "clients on c1 were partitioned from n1",
        ),
        ("kill", {"node": "n1", "was_primary": True}, "n1, the primary, was killed"),
        ("power-all", {"nodes": ["n1", "n2", "n3"]}, "n1, n2 and n3 lost power"),
        ("clock-drift", {"node": "n1", "ppm": -25000}, "the clock of n1 ran 2.5 % too slow"),
        (
            "config-set",
            {"node": "n1", "setting": "maxmemory", "to": "1", "from": "0"},
            "maxmemory of n1 was set to 1, from 0",
        ),
        (
            "primary-killed",
            {"command": "docker kill db", "said": "db"},
            "the command “docker kill db” ran, and printed db",
        ),
        # A user-defined fault that has the name of a built-in fault.
        ("kill", {"pod": "db-0", "grace_s": 3}, "the fault kill began, pod db-0, grace s 3"),
    ],
)
def test_fault_details_are_formatted_as_a_sentence(
    fault: str, details: dict, sentence: str
) -> None:
    assert str(describe_fault_action(fault, details)) == sentence


def test_fault_effect_description_includes_unknown_fields() -> None:
    by_link = {"n1>n2": 8700}
    assert (
        describe_fault_effect({"bytes_held": 8700, "by_link": by_link})
        == "it blocked 8.7 kB of traffic"
    )
    assert describe_fault_effect({"bytes_held": 0, "by_link": {}}) == "it blocked no traffic"
    assert describe_fault_effect({"node": "n1", "pods_gone": 2}) == "pods gone 2"


def test_formatting_of_counts_lists_and_sizes() -> None:
    assert (format_count(1, "key"), format_count(2, "key")) == ("1 key", "2 keys")
    assert join_with_and(["n1"]) == "n1"
    assert join_with_and(["n1", "n2", "n3", "n4", "n5"], 4) == "n1, n2, n3 and 2 others"
    assert [format_byte_size(n) for n in (1, 999, 8679, 283_000, 2_100_000)] == [
        "1 byte",
        "999 bytes",
        "8.7 kB",
        "283 kB",
        "2.1 MB",
    ]


@pytest.mark.parametrize(
    ("what", "error", "sentence"),
    [
        (Healed(), None, "all faults were healed"),
        (Settled(ms=5), None, "the database recovered 5 ms after all faults were healed"),
        (
            Settled(waited_ms=60_000),
            "n2 is silent",
            "the database had not recovered 60.0 s after all faults were healed: n2 is silent",
        ),
        (
            ReplicasCompared(held=1, primary="n1", replicas=["n2"]),
            None,
            "replica n2 matches n1 on 1 key",
        ),
        (UnrecordedTrafficSeen(), None, "no other program wrote to the servers"),
        (
            UnrecordedTrafficSeen(written={"n1": {"SET": 3}}),
            None,
            "other programs may have written to the servers",
        ),
        (
            UnrecordedTrafficSeen(untold="INFO is not permitted"),
            None,
            "other programs may have written to the servers",
        ),
    ],
)
def test_run_events_are_formatted_as_sentences(
    what: RunEventPayload, error: str | None, sentence: str
) -> None:
    event: Event[Any] = Event(index=0, time=0, ended=0, what=what, error=error)
    assert describe_run_event(event) == sentence

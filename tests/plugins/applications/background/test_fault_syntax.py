"""Parsing of requested faults, such as `kill primary`."""

import random
from typing import Any

import pytest

from harness.errors import UsageError
from harness.nemesis.protocol import NoPrimary
from harness.nemesis.system import System
from harness.plugins.applications.background.fault_syntax import parse_fault
from tests.support.environments.unstarted import system as system

GRUDGE_ISOLATING_N2 = {"n1": ["n2"], "n2": ["n1", "n3"], "n3": ["n2"]}


@pytest.mark.parametrize(
    ("text", "given", "fault", "arguments"),
    [
        ("kill primary", {}, "kill", {"victim": "primary"}),
        ("kill replica", {}, "kill", {"victim": "replica 1"}),
        ("kill  replica 2", {}, "kill", {"victim": "replica 2"}),
        ("pause", {"victim": "n3"}, "pause", {"victim": "n3"}),
        ("slow n3", {"delay_ms": "20"}, "slow", {"victim": "n3", "delay_ms": 20}),
        ("slow n3", {"delay_ms": 20}, "slow", {"victim": "n3", "delay_ms": 20}),
        ("failover n2", {}, "failover", {"to": "n2"}),
        ("partition n2", {}, "partition", {"kind": "one", "grudge": GRUDGE_ISOLATING_N2}),
        ("partition replica", {}, "partition", {"kind": "one", "grudge": GRUDGE_ISOLATING_N2}),
    ],
)
def test_faults_are_parsed_with_their_arguments(
    system: System[Any, Any], text: str, given: dict[str, Any], fault: str, arguments: Any
) -> None:
    found, parsed_arguments = parse_fault(text, given, random.Random(1), system)
    assert (found.name, parsed_arguments) == (fault, arguments)


def test_a_kind_of_partition_can_be_named(system: System[Any, Any]) -> None:
    assert (
        parse_fault("partition halves", {}, random.Random(1), system)[0].name == "partition-halves"
    )


@pytest.mark.parametrize(
    ("text", "given", "why"),
    [
        ("kill n9", {}, "unknown process 'n9'"),
        ("partition n9", {}, "unknown process 'n9'"),
        ("", {}, "unknown fault ''"),
        ("kil primary", {}, "unknown fault 'kil'"),
        ("kill primary", {"victims": "n1"}, "unknown argument 'victims'"),
        ("power-all n1", {}, "cannot be aimed at one process"),
        ("slow n1", {"delay_ms": "soon"}, "delay_ms soon: expected a duration"),
        ("takeover n1", {}, "is not available for this target"),
    ],
)
def test_invalid_faults_are_refused(
    system: System[Any, Any], text: str, given: dict[str, Any], why: str
) -> None:
    with pytest.raises(UsageError, match=why):
        parse_fault(text, given, random.Random(1), system)


def test_no_other_node_is_chosen_if_the_primary_is_down(system: System[Any, Any]) -> None:
    system.down.add("n1")
    with pytest.raises(NoPrimary):
        parse_fault("kill primary", {}, random.Random(1), system)

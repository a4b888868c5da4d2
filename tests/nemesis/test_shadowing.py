"""A --fault-command replaces a built-in fault that release 0.4 did not have."""

import pytest

from harness.history.fault_table import facts_of
from harness.nemesis import catalogue
from harness.nemesis.definition import declared_facts
from harness.nemesis.user_command import UserCommand
from harness.wording.sentences import describe_fault_action


@pytest.mark.parametrize(
    "name", ["compact", "defragment", "delete-pod", "evict", "rolling-restart"]
)
def test_a_command_inherits_nothing_from_the_built_in_fault(name: str) -> None:
    commands, did = {name: "begin=a;heal=b;probe=c"}, {"command": "a", "node": "n1"}
    assert isinstance(catalogue.fault(name, commands), UserCommand)
    assert name not in [each.name for each in catalogue.parse_nemesis_option("all", commands)]
    assert str(describe_fault_action(name, did)) == "the command “a” ran for n1"
    assert declared_facts(catalogue.fault(name, commands)).is_opaque
    assert facts_of(name, None, did).is_opaque
    assert facts_of(name, None, {"node": "n1"}).built_in == name

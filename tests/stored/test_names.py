"""Tests that the names of built-in classes in stored data still load."""

import pytest

from harness.errors import UsageError
from harness.registry import load


@pytest.mark.parametrize(
    ("kind", "stored", "current"),
    [
        ("workloads", "transactions", "rw-register"),
        ("workloads", "harness.workloads.transactions:TransactionsWorkload", "rw-register"),
        ("workloads", "harness.workloads.messages:MessagesOfChannels", "messages"),
        ("targets", "targets.vanilla:Valkey", "valkey"),
        ("targets", "targets.memorydb_py:MemoryDB", "memorydb"),
        ("faults", "harness.nemesis.disk:Damage", "damage"),
        ("faults", "harness.nemesis.asked:ConfigSet", "config-set"),
        ("environments", "harness.environments.ssh.own:SshEnvironment", "ssh"),
    ],
)
def test_a_renamed_or_moved_class_is_found(kind: str, stored: str, current: str) -> None:
    assert load(f"harness.{kind}", stored) is load(f"harness.{kind}", current)


@pytest.mark.parametrize("name", ["no_such_module:Kill", "harness.nemesis.kill:NoSuch"])
def test_no_built_in_class_replaces_another_class(name: str) -> None:
    with pytest.raises(UsageError, match="cannot load the fault"):
        load("harness.faults", name)

"""Targets and workloads inherit from `Database` and `Workload`, and lose no check by doing so."""

from pathlib import Path
from typing import Any

import pytest

import harness
from harness.registry import load, names
from harness.running.building.assembly import assemble
from harness.running.resolution.resolving import with_protocol_binding
from harness.workloads.base import WorkloadOptions
from tests.extensions.hello import Hello
from tests.extensions.paxos_store import Node

BOUND = [name.removeprefix("redis.") for name in names("harness.bindings")]
OPTIONS = WorkloadOptions(nodes=("n1", "n2"), concurrency=4, promises=frozenset({"log"}))


class PlainWorkload:
    generator, claims = Hello.generator, Hello.claims


class UninitializedTarget(harness.Database):
    clients = {"register": harness.Client}

    def __init__(self, env: Any, options: Any) -> None:
        pass


@pytest.mark.parametrize(
    ("field", "kind", "advice"),
    [
        ("workload", PlainWorkload, "`class PlainWorkload(harness.Workload)`"),
        ("target", Node, "`class Node(harness.Database)`"),
        ("target", Node, "harness.redis.database.RedisDatabase"),
        ("target", UninitializedTarget, "must call super().__init__(env, options)"),
    ],
)
def test_the_error_for_another_class_says_what_to_write(
    tmp_path: Path, field: str, kind: type, advice: str
) -> None:
    fields = {"target": "redis-model", "workload": "register", "environment": "simulated"}
    spec = harness.Spec(**fields | {field: f"{kind.__module__}:{kind.__name__}"})
    with pytest.raises(harness.UsageError) as raised:
        assemble(spec, tmp_path)
    assert advice in str(raised.value)


def checks_of(kind: type[harness.Workload]) -> dict[str, type]:
    claims = with_protocol_binding(kind, "redis")(OPTIONS).claims()
    return {name: type(checker) for name, checker in claims.items()}


@pytest.mark.parametrize("name", BOUND)
def test_a_subclass_that_names_its_parent_keeps_the_checks_of_the_binding(name: str) -> None:
    parent = load("harness.workloads", name)

    class NamesItsParent(parent):
        def claims(self) -> dict[str, harness.Checker]:
            return parent.claims(self)

    added = with_protocol_binding(parent, "redis")(OPTIONS).protocol_claims()
    assert checks_of(NamesItsParent) == checks_of(parent)
    assert checks_of(NamesItsParent).keys() >= added.keys()


def test_transactions_on_redis_check_their_aborts() -> None:
    assert "aborts" in checks_of(load("harness.workloads", "rw-register"))

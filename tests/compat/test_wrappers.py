"""Workloads, targets and clients written for earlier releases still work.

They wrap or subclass the built-in ones.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

import harness
from harness import Run, Spec, pipeline
from harness.compat.clients import DatabaseClient
from harness.history.operations import Op
from harness.history.reasons import Reason
from harness.redis.bindings.register import RedisRegister
from harness.redis.bindings.set import RedisSet
from harness.running.resolution.resolving import workload_class
from harness.topology import Shard, Topology
from harness.workloads.register import Register
from harness.workloads.set import Set
from targets.replicated.redis_model.target import RedisModel


class Delegating:
    """A workload that wraps the `set` workload, and delegates each member explicitly."""

    name = "delegating"

    def __init__(self, options: harness.WorkloadOptions) -> None:
        self.inner = Set(options)
        for name in ("depends_on", "reads", "forms", "minimum"):
            setattr(self, name, getattr(self.inner, name))

    def generator(self):
        return self.inner.generator()

    def final(self):
        return self.inner.final()

    def keys_of(self, op):
        return self.inner.keys_of(op)

    async def apply(self, connection, op):
        return await self.inner.apply(connection, op)

    def claims(self):
        return self.inner.claims()


class Inheriting(Delegating, harness.Workload):
    """A wrapper that also inherits from `Workload`, which was a protocol in earlier releases."""


class Forwarding:
    """A workload that wraps the `set` workload, and forwards missing members by `__getattr__`."""

    def __init__(self, options: harness.WorkloadOptions) -> None:
        self.inner = Set(options)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    generator, claims = Delegating.generator, Delegating.claims
    keys_of, apply = Delegating.keys_of, Delegating.apply


class MoreForms(Register):
    """A register workload that declares one more operation, `mine`, as sent by a Lua script."""

    forms = {**Register.forms, "mine": "script"}


class InconclusiveTarget(RedisModel):
    """A target that always reports a reason for an unknown verdict."""

    async def doubts(self) -> list[str]:
        return ["the wrapped target has a doubt"]


class ForwardingTarget:
    """A target that wraps `InconclusiveTarget`, and forwards missing members by `__getattr__`."""

    def __init__(self, env, options) -> None:
        self.inner = InconclusiveTarget(env, options)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    async def start(self) -> None:
        await self.inner.start()

    def topology(self):
        return self.inner.topology()


def run_and_check(
    folder: Path, target: str = "redis-model", workload: str = "set"
) -> pipeline.CheckedRun:
    """Execute a one-second simulated run, and check it."""
    spec = Spec(
        target=target, workload=workload, environment="simulated", time_limit_s=1, rate=100, seed=1
    )
    pipeline.execute(spec, Run(folder))
    return pipeline.judge(Run(folder))


@pytest.mark.system
@pytest.mark.parametrize("wrapper", ["Delegating", "Inheriting", "Forwarding"])
def test_a_wrapper_performs_the_operations_of_its_workload(tmp_path: Path, wrapper: str) -> None:
    plain = run_and_check(tmp_path / "plain")
    wrapped = run_and_check(tmp_path / "wrapped", workload=f"{__name__}:{wrapper}")
    assert wrapped.results.valid is True
    assert [(p.invoke.f, p.type, p.value) for p in wrapped.recorded.pairs] == [
        (p.invoke.f, p.type, p.value) for p in plain.recorded.pairs
    ]
    assert type(Set(harness.WorkloadOptions(nodes=("n1",), concurrency=1))) is Set


@pytest.mark.system
@pytest.mark.parametrize("name", ["set", "register", "queue", "list-append", "replica-reads"])
def test_a_subclass_may_call_its_base_by_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    base = harness.load("harness.workloads", name)

    def override_calling_base(method: str):
        """Return an override of `method` that calls the base class by name, not by `super()`."""
        return lambda self, *arguments: getattr(base, method)(self, *arguments)

    methods = {
        m: override_calling_base(m) for m in ("__init__", "generator", "claims", "keys_of", "apply")
    }
    monkeypatch.setitem(globals(), "ByName", type("ByName", (base,), methods))
    plain = run_and_check(tmp_path / "plain", "memorydb", name)
    subclassed = run_and_check(tmp_path / "own", "memorydb", f"{__name__}:ByName")
    assert subclassed.results.valid == plain.results.valid
    # A subclass of `register` sends no reads to the replicas, so it lacks their checks.
    sampled = {"converged", "node-values", "staleness"} if name == "register" else set()
    assert subclassed.results.claims.keys() == plain.results.claims.keys() - sampled
    assert [(p.type, p.value) for p in subclassed.recorded.pairs] == [
        (p.type, p.value) for p in plain.recorded.pairs
    ]


@pytest.mark.parametrize("workload_type", [Register, MoreForms])
def test_a_program_may_call_a_workload_directly(workload_type: type[Register]) -> None:
    connection = AsyncMock(**{"call.return_value": "OK"})
    workload = workload_type(harness.WorkloadOptions(nodes=("n1",), concurrency=1, prefix="h:"))
    for key in (3, 4):
        write = Op(0, 0, "invoke", 0, "write", [key, 7])
        assert asyncio.run(workload.apply(connection, write)).type == "ok"
        connection.call.assert_awaited_with("SET", f"h:r{key}", workload.options.values.stored(7))
    assert list(workload.used) == [3, 4]


def test_only_the_workload_inside_a_wrapper_is_bound_and_no_class_is_modified() -> None:
    options, members = harness.WorkloadOptions(nodes=("n1",), concurrency=1), vars(harness.Workload)
    before = dict(members)
    assert isinstance(workload_class(f"{__name__}:Delegating", "redis")(options).inner, RedisSet)
    assert type(Set(options)) is Set
    assert members == before
    assert harness.Workload.apply.__code__.co_filename.endswith("workloads/base.py")


def test_a_workload_without_a_binding_has_no_commands() -> None:
    workload = harness.Workload(harness.WorkloadOptions(nodes=("n1",), concurrency=1))
    with pytest.raises(NotImplementedError, match="has no commands"):
        asyncio.run(workload.apply(None, Op(0, 0, "invoke", 0, "read", None)))


def test_a_subclass_inherits_the_forms_of_the_binding() -> None:
    assert RedisRegister.forms
    forms = workload_class(f"{__name__}:MoreForms", "redis").forms
    assert forms == {**RedisRegister.forms, "mine": "script"}


@pytest.mark.system
def test_defaults_do_not_shadow_the_forwarded_members_of_a_target(tmp_path: Path) -> None:
    results = run_and_check(tmp_path / "run", target=f"{__name__}:ForwardingTarget").results
    assert results.valid == "unknown"
    assert Reason.UNEXPECTED_EVENT in results.claims["coverage"].reasons
    assert "the wrapped target has a doubt" in results.why


def test_a_database_client_classifies_a_lost_reply() -> None:
    class Router:
        is_open = True

        def topology(self) -> Topology:
            return Topology((Shard(nodes=("n1",), primary="n1"),))

        def open_to(self, node, client_host, *, readonly=False):
            return self

        async def open(self) -> None: ...
        async def close(self) -> None: ...

    async def apply(connection, op):
        raise ConnectionResetError

    async def outcomes() -> list[str]:
        client = DatabaseClient(
            Router(),
            "c1",
            apply,
            keys_of=lambda op: ["k"],
            reads=frozenset({"read"}),
            forms={},
            timeout_s=1,
        )
        return [(await client.invoke(Op(0, 0, "invoke", 0, f, 1))).type for f in ("read", "write")]

    assert asyncio.run(outcomes()) == ["fail", "info"]

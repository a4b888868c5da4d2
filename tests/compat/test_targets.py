"""Targets written for the old `harness.Target` protocol still run, adapted to `Database`."""

from __future__ import annotations

import warnings
from importlib.metadata import EntryPoint
from pathlib import Path
from typing import Any

import pytest

import harness
from harness import registry
from harness.compat import targets as protocols
from harness.history.reasons import Reason
from harness.running.building.assembly import assemble
from targets.memorydb_py.target import MemoryDB
from targets.replicated.redis_model.target import RedisModel


class Standalone:
    """A target with exactly the members of the old `Target` protocol, and no base class."""

    name = "standalone"
    promises = frozenset[str]()
    depends_on = frozenset({"links", "processes"})
    alarms = damage = ()
    clock_error_ms = 10

    def __init__(self, env: Any, options: Any) -> None:
        super().__init__()
        self._model = RedisModel(env, options)


def _delegate(name: str) -> None:
    """Add a method to `Standalone` that forwards to the `RedisModel` that it wraps."""
    setattr(Standalone, name, lambda self, *a, **k: getattr(self._model, name)(*a, **k))


for _name in [name for name in vars(harness.Target) if not name.startswith("_")]:
    _delegate(_name)


class Declared(Standalone, harness.Target):
    """A target that inherits from the `Target` protocol, and has some of its optional members."""

    broken_invariant = "invariant: "

    async def doubts(self) -> list[str]:
        """Return the reasons for an unknown verdict."""
        return ["the disk was replaced"]


class Leasing(RedisModel):
    """A target that adds a lease and an invariant message prefix by their old attribute names."""

    broken_invariant = "invariant: "
    lease_ms, takeover_ms = 300, 400


class LongLease(MemoryDB):
    """A target that overrides MemoryDB's old feature attributes, in the class and per instance."""

    broken_invariant = "assertion: "

    def __init__(self, env: Any, options: Any) -> None:
        super().__init__(env, options)
        self.lease_ms = 9000


def spec(target: str, nemesis: str = "partition") -> harness.Spec:
    return harness.Spec(
        target=target,
        environment="simulated",
        nemesis=nemesis,
        seed=1,
        time_limit_s=2,
        interval_s=0.5,
        rate=100,
    )


@pytest.mark.system
@pytest.mark.parametrize("by_entry_point", [False, True])
def test_a_standalone_target_gets_the_redis_clients_and_probes(
    by_entry_point: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = path = f"{__name__}:Standalone"
    if by_entry_point:
        name = "standalone"
        entry = EntryPoint(name, path, "harness.targets")
        monkeypatch.setitem(registry._entry_points_by_name("harness.targets"), name, entry)
    run = harness.Run(tmp_path / "run")
    harness.execute(spec(name), run)
    results = harness.judge_run(run).results
    assert results.valid is True, results.why
    assert results.claims["copies"].valid is True
    assert results.claims["recovers"].why.startswith("every shard accepted writes")
    assert run.read_record().asked.classes["target"] == path


@pytest.mark.system
def test_the_optional_methods_of_a_target_are_called(tmp_path: Path) -> None:
    run = harness.Run(tmp_path / "run")
    harness.execute(spec(f"{__name__}:Declared", "none"), run)
    results = harness.judge_run(run).results
    assert Reason.UNEXPECTED_EVENT in results.claims["coverage"].reasons
    assert "the disk was replaced" in results.why
    assert "invariants" in results.claims


@pytest.mark.parametrize(
    ("class_name", "lease_ms", "prefix"),
    [("Leasing", 300, "invariant: "), ("LongLease", 9000, "assertion: ")],
)
def test_a_subclass_sets_features_by_their_old_attributes(
    class_name: str, lease_ms: int, prefix: str, tmp_path: Path
) -> None:
    target = assemble(spec(f"{__name__}:{class_name}", "pause-lease"), tmp_path).target
    assert (target.features.lease_ms, target.features.broken_invariant) == (lease_ms, prefix)


def test_a_users_fault_can_test_the_old_capabilities(tmp_path: Path) -> None:
    with warnings.catch_warnings(action="ignore"):
        from harness.targets import HasLease, HasLog, Target, Volatile

    assert HasLease is protocols.HasLease
    memorydb, model = (assemble(spec(n), tmp_path).target for n in ("memorydb", "redis-model"))
    capabilities = (Target, HasLease, HasLog, Volatile)
    assert [isinstance(memorydb, each) for each in capabilities] == [True, True, True, False]
    assert [isinstance(model, each) for each in capabilities] == [True, False, False, True]

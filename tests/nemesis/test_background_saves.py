"""A slow background save is sized by its keys, and records how long it lasted and may last."""

import asyncio
import contextlib
import time
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from harness.history.events import LINGERS_MS
from harness.history.faults import ENDED_AFTER_MS, OBSERVED_MS
from harness.nemesis.protocol import Effect, Skipped
from harness.nemesis.system import System
from harness.redis.faults.background_saves import Resync, Rewrite
from harness.running.building.assembly import assemble
from harness.spec import Spec
from harness.topology import slot_of

pytestmark = pytest.mark.parametrize("fault", [Resync, Rewrite])


class Server:
    """A primary that serves slot 7, and whose child runs for `polls` replies to INFO."""

    missing_commands: frozenset[str] = frozenset()

    def __init__(self, keys: int, added_at_fork: int = 0, polls: int = 10**9) -> None:
        self.keys, self.added_at_fork, self.polls = keys, added_at_fork, polls
        self.forks = self.keys_in_child = 0
        self.delays: list[int] = []
        self.fillers: list[str] = []

    def topology(self) -> Mock:
        return Mock(of_node=lambda node: Mock(primary=node, serves=lambda slot: slot == 7))

    async def ask(self, node: str, name: str, *arguments: Any) -> Any:
        if (name, *arguments[:1]) == ("CONFIG", "SET"):
            self.delays.append(arguments[-1])
        elif name == "EVAL":
            self.fillers = list(arguments[2:-1])
            self.keys += len(self.fillers)
        elif name == "DEL":
            self.keys -= len({*arguments} & {*self.fillers})
        elif name in ("BGREWRITEAOF", "CLIENT"):
            self.forks, self.keys_in_child = 1, self.keys + self.added_at_fork
        elif name == "INFO":
            self.polls -= self.forks
            running = int(self.forks > 0 and self.polls >= 0)
            return (
                f"db0:keys={self.keys // 2}\r\ndb3:keys={self.keys - self.keys // 2}\r\n"
                f"sync_full:{self.forks}\r\ntotal_forks:{self.forks}\r\n"
                f"rdb_bgsave_in_progress:{running}\r\naof_rewrite_in_progress:{running}\r\n"
                f"current_save_keys_total:{self.keys_in_child}"
            )
        return "started"


def effect_of(fault: Any, server: Any, filler_prefix: str | None, hold_s: float = 0) -> Effect:
    env = Mock(now=time.monotonic_ns, simulated=True, nodes=["n1"], processes={"n1": "n1"})

    async def main() -> Effect:
        system = System(env, server, filler_prefix=filler_prefix)
        injected = await fault().inject(system, {"victim": "n1", "ms": 2000})
        await asyncio.sleep(hold_s)
        return await injected.heal()

    return asyncio.run(main())


@pytest.fixture(autouse=True)
def victims_are_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.nemesis.victims.resolve", lambda victim, system: victim)


@pytest.mark.parametrize(("added_at_fork", "lingers_ms"), [(0, 2000), (300, 8000)])
def test_the_upper_bound_counts_late_keys(fault: Any, added_at_fork: int, lingers_ms: int) -> None:
    server = Server(100, added_at_fork)
    effect = effect_of(fault, server, "h:")
    assert (server.delays[-2:], server.fillers) == ([20_000, 0], [])
    assert effect.effective
    assert effect.measured[LINGERS_MS] == lingers_ms
    assert ENDED_AFTER_MS not in effect.measured


def test_filler_keys_are_in_the_prefix_and_the_shard_and_are_deleted(fault: Any) -> None:
    server = Server(0)
    assert effect_of(fault, server, "h:filler:").effective
    assert {(key[:9], slot_of(key)) for key in server.fillers} == {("h:filler:", 7)}
    assert (server.delays[-2:], server.keys) == ([20_000, 0], 0)


def test_without_filler_keys_a_stable_key_suffices(fault: Any) -> None:
    server = Server(1)
    assert effect_of(fault, server, None).effective
    assert (server.delays[-2:], server.fillers) == ([2_000_000, 0], [])


def test_without_any_keys_the_fault_has_no_effect(fault: Any) -> None:
    effect = effect_of(fault, Server(0), None)
    assert (effect.effective, effect.measured["too_few_keys"]) == (False, 0)


def test_an_early_end_is_observed_but_keeps_the_upper_bound(fault: Any) -> None:
    measured = effect_of(fault, Server(100, polls=1), None, hold_s=0.1).measured
    assert measured[OBSERVED_MS] <= measured[ENDED_AFTER_MS] < measured[LINGERS_MS] == 2000


def test_a_save_that_ends_early_by_itself_has_no_effect(fault: Any) -> None:
    effect = effect_of(fault, Server(100, polls=1), None, hold_s=0.1)
    assert (effect.effective, effect.measured["ended_early"]) == (False, True)


@pytest.mark.parametrize(
    ("workload", "prefix"),
    [("set", "h:filler:"), ("application", None), ("differential", None), ("keyspace", None)],
)
def test_workloads_that_see_all_keys_get_no_filler_keys(
    fault: Any, workload: str, prefix: str | None, tmp_path: Path
) -> None:
    spec = Spec(target="redis", workload=workload, nemesis=fault.name)
    assert assemble(spec, tmp_path).system.filler_prefix == prefix


def test_only_a_rewrite_is_injected_into_a_node_that_has_been_demoted(fault: Any) -> None:
    server = Server(100)
    ask = server.ask

    async def as_replica(node: str, name: str, *arguments: Any) -> Any:
        assert name != "DEBUG"
        reply = await ask(node, name, *arguments)
        return f"{reply}\r\nrole:slave" if name == "INFO" else reply

    server.ask = as_replica
    with pytest.raises(Skipped) if fault is Resync else contextlib.nullcontext():
        assert effect_of(fault, server, None).effective
    assert server.delays[-1] == 0

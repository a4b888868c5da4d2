"""A server's death ends `config-set` and `client-pause`, in any order of events."""

import asyncio
import random
from types import SimpleNamespace
from typing import Any

import pytest

from harness.environments.protocol import Exit
from harness.errors import EnvironmentFailed, NotExecuted
from harness.history.events import FaultBegan, FaultEnded, encode_invocation
from harness.history.fault_table import facts_of
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import DIED_AFTER_MS
from harness.history.operations import NEMESIS, Op
from harness.nemesis import in_memory, victims
from harness.nemesis.nemesis import Nemesis
from harness.nemesis.system import System
from harness.redis.faults.admin_commands import ClientPause, ConfigSet
from tests.support.exploration import seeds

ARGUMENTS = {"victim": "n1", "setting": "min-replicas-to-write"}


class Server:
    """One server, which is its own environment and target."""

    simulated = True

    def __init__(self) -> None:
        self.exits: list[Exit] = []
        self.time, self.file, self.is_reachable = 0, "0", True
        self.memory: Any = None
        self.start()

    def now(self) -> int:
        self.time += 10**6
        return self.time

    def start(self) -> None:
        self.memory = self.memory or SimpleNamespace(value=self.file, is_paused=False)

    def die(self) -> None:
        self.memory = None
        self.exits.append(Exit(process="n1", code=-9, time=self.now(), expected=True))

    async def state(self, node: str) -> str:
        return "running" if self.memory else "dead"

    async def ask(self, node: str, *command: Any, timeout_s: float = 0) -> Any:
        if not self.memory or not self.is_reachable:
            raise NotExecuted("refused")
        match command:
            case ["CONFIG", "GET", name]:
                return name, self.memory.value
            case ["CONFIG", "SET", _, value]:
                self.memory.value = value
            case ["CLIENT", action, *_]:
                self.memory.is_paused = action == "PAUSE"
            case ["PUBLISH", *_] if self.memory.is_paused:
                raise EnvironmentFailed("timed out")
        return "OK"


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("fault", ["config-set", "client-pause"])
def test_a_fault_lasts_until_it_is_healed_or_its_server_dies(
    monkeypatch: pytest.MonkeyPatch, fault: str, seed: int
) -> None:
    monkeypatch.setattr(in_memory, "CanKill", Server)
    monkeypatch.setattr(victims, "resolve", lambda name, system: name)
    rng, server = random.Random(seed), Server()
    nemesis = Nemesis([ConfigSet(), ClientPause()], System(server, server))

    async def invoke(event: FaultBegan | FaultEnded) -> Op:
        done = await nemesis.invoke(Op(0, 0, "invoke", NEMESIS, *encode_invocation(event)))
        await asyncio.sleep(0)
        return done

    async def main() -> None:
        active, unhealed = None, []
        for number in range(300):
            step = rng.choice(["inject", "heal", "unreachable", "rewrite", "die", "start"])
            if step == "inject" and server.memory and active is None:
                done = await invoke(FaultBegan(fault=fault, number=number, arguments=ARGUMENTS))
                assert "skipped" not in done.value
                unhealed.append(active := number)
            elif step == "heal" and unhealed:
                healed = unhealed.pop(rng.randrange(len(unhealed)))
                done = await invoke(FaultEnded(fault=fault, number=healed))
                assert done.value["effective"]
                assert (DIED_AFTER_MS in done.value["effect"]) == (healed != active)
                active = None if healed == active else active
            elif step == "unreachable" and active is not None:
                server.is_reachable = False
                assert (await invoke(FaultEnded(fault=fault, number=active))).error
                server.is_reachable = True
            elif step == "rewrite" and server.memory:
                server.file = server.memory.value
            elif step == "die":
                server.die()
                active = None
            elif step == "start":
                server.start()
                await nemesis.follow_restarts()
            if memory := server.memory:
                assert (memory.is_paused or memory.value != "0") == (active is not None)

    asyncio.run(main())


def test_the_reported_interval_ends_with_the_server() -> None:
    span = FaultSpan(
        fault="client-pause",
        facts=facts_of("client-pause"),
        began=0,
        injected=10**6,
        healing=10**9,
        healed=10**9,
        confirmed=True,
        effect={DIED_AFTER_MS: 5},
    )
    assert (span.ended, span.certain) == (6 * 10**6, None)

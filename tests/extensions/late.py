"""An operator on a busy machine: answers to him come late, though servers do what he says."""

from __future__ import annotations

import time
from typing import Any

from harness.db import TargetOptions
from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.redis.client import Credentials, RedisConnection
from targets.control import ControlPath
from targets.replicated.redis_model.target import RedisModel
from targets.replicated.vanilla import Redis


class Late(ControlPath):
    """Does not hear the answers to some commands for `for_s` seconds after a first one, `begins`;
    some never arrive. `late`, `lost`: the node and the words that they begin with."""

    begins = "n2 REPLICAOF NO ONE"
    late: tuple[str, ...] = (begins, "n2 ROLE")
    lost: tuple[str, ...] = ()
    for_s = 1e9

    def __init__(self, env: Environment) -> None:
        super().__init__(env, Credentials())
        self._clock = env
        self._since: int | None = None

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        text = " ".join(map(str, (node, *command)))
        if text.startswith(self.begins) and self._since is None:
            self._since = self._clock.now()
        unheard = self._since is not None and self._clock.now() - self._since < self.for_s * 1e9
        reply = None
        if not (unheard and text.startswith(self.lost)):
            reply = await super().ask(node, *command, timeout_s=timeout_s)
        if unheard and text.startswith((*self.late, *self.lost)):
            raise EnvironmentFailed(f"{node} did not answer {command[0]}: nothing came")
        return reply


class RoleIsLate(Late):
    """For less long than an operator waits."""

    for_s = 3.0


class RoleIsUnknown(Late):
    """For longer than he waits, so that he takes the promotion back."""

    for_s = 6.0


class TakenBackLate(Late):
    """The words that take it back are lost, too, until the faults have been over for a while."""

    lost, for_s = ("n2 REPLICAOF",), 9.0
    late = ("n2 ROLE",)

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        if (node, *command) == ("n2", "REPLICAOF", "NO", "ONE"):
            await ControlPath.ask(self, node, *command, timeout_s=timeout_s)
        return await super().ask(node, *command, timeout_s=timeout_s)


class NeverTakenBack(TakenBackLate):
    """They are always lost, though the node answers everything else."""

    for_s = 1e9

    async def role(self, node: str, timeout_s: float = 1.0) -> list[Any] | None:
        promoting = self._since is not None and self._clock.now() - self._since < 6e9
        if node == "n2" and promoting:
            return None
        return list(await ControlPath.ask(self, node, "ROLE", timeout_s=timeout_s))

    async def answers(self, node: str) -> bool:
        return await self.role(node) is not None


def operated(kind: type[Late]) -> type[RedisModel]:
    """Return a model of Redis whose operator is served so."""

    class Operated(RedisModel):
        def __init__(self, env: Environment, options: TargetOptions) -> None:
            super().__init__(env, options)
            self.control = kind(env)

    return Operated


TargetRoleIsLate = operated(RoleIsLate)
TargetRoleIsUnknown = operated(RoleIsUnknown)
TargetTakenBackLate = operated(TakenBackLate)
TargetNeverTakenBack = operated(NeverTakenBack)


class FailoverIsLate(Late):
    begins = "n1 FAILOVER"
    late = (begins,)


class HandsOverUnheard(Redis):
    """A Redis that does not answer FAILOVER, and begins it."""

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        super().__init__(env, options)
        self.control = FailoverIsLate(env)


class Slow(RedisConnection):
    async def open(self) -> None:
        time.sleep(0.005)  # noqa: ASYNC251  (this process has that much to do)
        await super().open()


class SlowToConnect(Redis):
    """Connecting to it costs the harness 5 ms of its own time."""

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> RedisConnection:
        address = self.env.address(node, seen_from=client_host)
        return Slow(address, self.options.credentials, self.options.timeout_s)

"""Targets whose servers execute failover commands, but whose replies reach the harness late."""

import time
from typing import Any

from harness.db import TargetOptions
from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.redis.client import Credentials, RedisConnection
from targets.control import ControlPath
from targets.replicated.redis_model.target import RedisModel
from targets.replicated.vanilla import Redis


class DelayedControlPath(ControlPath):
    """Admin connections to the nodes, on which replies to some commands time out for a period.

    Attributes:
        begins: The command that starts the period, as the node's name and the first arguments.
        for_s: The length of the period.
        late: The commands that are executed but whose reply times out, in the same form as
            `begins`.
        lost: The commands that never reach their node, in the same form.
    """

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


class RoleIsLate(DelayedControlPath):
    """Makes ROLE time out on the promoted node, but only briefly, so the promotion succeeds."""

    for_s = 3.0


class RoleIsUnknown(DelayedControlPath):
    """Makes ROLE time out on the promoted node for so long that the harness undoes the
    promotion."""

    for_s = 6.0


class TakenBackLate(DelayedControlPath):
    """Makes a promotion time out, and drops the REPLICAOF commands that undo it for 9 seconds."""

    lost, for_s = ("n2 REPLICAOF",), 9.0
    late = ("n2 ROLE",)

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        if (node, *command) == ("n2", "REPLICAOF", "NO", "ONE"):
            await ControlPath.ask(self, node, *command, timeout_s=timeout_s)
        return await super().ask(node, *command, timeout_s=timeout_s)


class NeverTakenBack(TakenBackLate):
    """Drops every command that undoes the promotion, although the node replies to other
    commands."""

    for_s = 1e9

    async def role(self, node: str, timeout_s: float = 1.0) -> list[Any] | None:
        promoting = self._since is not None and self._clock.now() - self._since < 6e9
        if node == "n2" and promoting:
            return None
        return list(await ControlPath.ask(self, node, "ROLE", timeout_s=timeout_s))

    async def is_responsive(self, node: str) -> bool:
        return await self.role(node) is not None


def model_with_control_path(kind: type[DelayedControlPath]) -> type[RedisModel]:
    """Return a `redis-model` target that sends its admin commands through the class `kind`."""

    class Operated(RedisModel):
        def __init__(self, env: Environment, options: TargetOptions) -> None:
            super().__init__(env, options)
            self.control = kind(env)

    return Operated


TargetRoleIsLate = model_with_control_path(RoleIsLate)
TargetRoleIsUnknown = model_with_control_path(RoleIsUnknown)
TargetTakenBackLate = model_with_control_path(TakenBackLate)
TargetNeverTakenBack = model_with_control_path(NeverTakenBack)


class FailoverIsLate(DelayedControlPath):
    """Executes FAILOVER on n1, but makes its reply time out."""

    begins = "n1 FAILOVER"
    late = (begins,)


class HandsOverUnheard(Redis):
    """A Redis target that executes FAILOVER, but whose reply times out."""

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        super().__init__(env, options)
        self.control = FailoverIsLate(env)


class SlowConnection(RedisConnection):
    """A connection whose `open` blocks the event loop, as a busy harness process would."""

    async def open(self) -> None:
        time.sleep(0.005)  # noqa: ASYNC251  (this process has that much to do)
        await super().open()


class SlowToConnect(Redis):
    """A Redis target for which opening a connection blocks the harness for 5 ms."""

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> RedisConnection:
        address = self.env.address(node, seen_from=client_host)
        return SlowConnection(address, self.options.credentials, self.options.timeout_s)

"""The base class of the scripts of the demo, as workloads."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import redis.exceptions as rx

from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.environments.protocol import CanPartition
from harness.errors import EnvironmentFailed
from harness.generators import Generator, Nothing
from harness.history.operations import Op
from harness.models.register import Register
from harness.redis.client import ConnectFailed, Form, RedisConnection
from harness.redis.demo.story import Story
from harness.workloads.base import ScriptContext, WorkloadOptions

TIMEOUT_S = 30.0
POLL_S = 0.01


class Script:
    """A workload whose every step is fixed."""

    depends_on: frozenset[Disturbance] = frozenset()
    reads = frozenset({"read"})
    forms: Mapping[str, Form] = {}
    minimum: Mapping[str, int] = {}

    def __init__(self, options: WorkloadOptions) -> None:
        self.options = options

    def generator(self) -> Generator:
        return Nothing()

    def final(self) -> Generator | None:
        return None

    def keys_of(self, op: Op, /) -> list[str]:
        return [op.value[0]]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        raise NotImplementedError("a script sends its own commands")

    def claims(self) -> dict[str, Checker]:
        return {"linearizable": Linearizable(Register())}

    async def play(self, stage: ScriptContext) -> None:
        story = Story(stage)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self.steps(stage, story)
        except TimeoutError as e:
            raise EnvironmentFailed(f"the demo's script timed out after {TIMEOUT_S:.0f} s") from e
        except (ConnectFailed, rx.RedisError, OSError) as e:
            raise EnvironmentFailed(f"the demo's script failed: {type(e).__name__}: {e}") from e
        finally:
            await story.close()
            if stage.folder is not None:
                story.transcript.write(stage.folder)

    async def steps(self, stage: ScriptContext, story: Story) -> None:
        raise NotImplementedError


async def held_bytes(env: CanPartition) -> int:
    """Return how many bytes partitions have held back so far."""
    return sum(flow["held_total"] for flow in (await env.network.stats()).values())

"""Controls the database of a pytest fixture, which records nothing but has an endpoint."""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Any

from msgspec import structs

from harness.environments.protocol import CanStart, ServesApplications
from harness.errors import EnvironmentFailed, UsageError
from harness.plugins.applications.background.controller import (
    ActiveFault,
    FaultController,
    HealedFault,
    Status,
)
from harness.plugins.applications.running.endpoint import POLL_S, update_endpoint
from harness.plugins.applications.running.phases import RecordingWorkload
from harness.running.context import RunContext
from harness.running.resolution.resolving import make_workload
from harness.spec import APPLICATION


class FixtureController(FaultController):
    """Provides an application's variables, and keeps the address in them pointed at the primary.

    The endpoint follows the primary only after the first request for the variables. Following
    resets the connections to a former primary, which tests that use only the nodes' own addresses
    do not expect.
    """

    def __init__(self, run: RunContext) -> None:
        super().__init__(run, always_settle=True)
        self._following: asyncio.Task[None] | None = None

    async def status(self) -> Status:
        if self._following is None and self._variables():
            self._following = asyncio.create_task(self._follow_primary())
        await self._update_endpoint()
        return await super().status()

    async def inject(self, text: str, given: Mapping[str, Any], for_s: float | None) -> ActiveFault:
        if text.split()[:1] == ["command"] and self._forwards_tls():
            raise UsageError(
                "the fault command cannot read encrypted commands, and the fixture does not "
                "decrypt TLS; use servers without TLS, or `harness run --application`"
            )
        active = await super().inject(text, given, for_s)
        await self._update_endpoint()  # the test continues sooner than the next poll
        return active

    async def heal(self, number: int | None = None) -> list[HealedFault]:
        healed = await super().heal(number)
        await self._update_endpoint()
        return healed

    async def close(self, *, cancel: bool = False) -> None:
        if self._following is not None:
            self._following.cancel()
            await asyncio.wait([self._following])
        await super().close(cancel=cancel)

    def _variables(self) -> dict[str, str]:
        """Return the variables of an application; none if the target cannot serve applications."""
        run = self._run
        if not run.target.protocol or not isinstance(run.env, ServesApplications):
            return super()._variables()
        spec = structs.replace(run.spec, workload=APPLICATION)
        workload = make_workload(spec, run.env.nodes, run.target.describe())
        assert isinstance(workload, RecordingWorkload)
        variables = workload.variables(run)
        if self._forwards_tls():
            variables["REDIS_URL"] = variables["REDIS_URL"].replace("redis://", "rediss://", 1)
        return variables

    def _forwards_tls(self) -> bool:
        """Return whether the servers use TLS. Without a recording, the proxy cannot decrypt it."""
        return self._run.spec.tls and not isinstance(self._run.env, CanStart)

    async def _follow_primary(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            await self._update_endpoint()

    async def _update_endpoint(self) -> None:
        if self._following is not None:
            assert isinstance(self._run.env, ServesApplications)
            with contextlib.suppress(EnvironmentFailed):  # the next poll tries again
                await update_endpoint(self._run.env, self._run.target)

"""Graceful shutdown, as when Kubernetes deletes a pod: SIGTERM, then SIGKILL after a grace period.

The injection lasts until the process has exited. A server may still acknowledge writes while it
shuts down, and checkers take the end of an injection as the time at which the process stopped.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final

from harness.db import Database
from harness.environments.protocol import CanKill, CanTerminate
from harness.nemesis import victims
from harness.nemesis.availability import environment_can
from harness.nemesis.definition import ANY_PROCESS, Definition, Injection, Parameter, integer
from harness.nemesis.process import KILL_TRAITS, KilledProcess
from harness.nemesis.protocol import Arguments, Effect, Skipped, rolled_back_on_failure
from harness.nemesis.system import System
from harness.wording.by_hand import FaultCommands

# The default exceeds the 10 s for which Redis waits for lagging replicas (shutdown-timeout). The
# maximum leaves time for SIGKILL within the time limit of one injection.
DEFAULT_GRACE_MS: Final = 15_000
MAX_GRACE_MS: Final = 25_000
POLL_S: Final = 0.01


class Terminate(Definition):
    """Shut down a process with SIGTERM, then SIGKILL; restart it when the fault is healed.

    SIGTERM goes to the main process only. SIGKILL follows if the process outlasts the grace period.
    """

    name = "terminate"
    traits = replace(KILL_TRAITS, in_all=False, graceful=True)
    tags = frozenset({"kills", "restarts", "down", "hands-over"})
    requires = (environment_can(CanTerminate, "send SIGTERM to processes"),)
    parameters = {
        "victim": ANY_PROCESS,
        "grace_ms": Parameter(
            integer(0, MAX_GRACE_MS),
            "the time between SIGTERM and SIGKILL (default: 15 s)",
            lambda chance, system: DEFAULT_GRACE_MS,
        ),
    }
    records = ("node", "was_primary", "shutdown_ms", "killed_after_ms")
    measures = ("node", "exit_code", "graceful", "outlived")
    effective_if = "the process was confirmed dead after the shutdown"
    sentence = "{victim} was shut down with SIGTERM"
    detail = "and killed after {killed_after_ms:duration}"
    by_hand = "Send SIGTERM to the process, and later start it again with its files."
    shell = FaultCommands(["stop TERM {}"], ["start {}"])

    async def inject(
        self, system: System[CanTerminate, Database], arguments: Arguments
    ) -> Injection:
        node = victims.resolve(arguments["victim"], system)
        request = partial(system.env.terminate, node)
        return await stop_gracefully(system, node, request, arguments["grace_ms"])


async def stop_gracefully(
    system: System[CanKill, Database],
    node: str,
    request: Callable[[], Awaitable[None]],
    grace_ms: int,
) -> Injection:
    """Request a shutdown, and kill the process after the grace period. Healing restarts it.

    If `request` raises `Skipped`, the process keeps running.
    """
    stopped, began, refused = KilledProcess(system, node), system.env.now(), False
    async with rolled_back_on_failure(stopped):
        system.down.add(node)
        try:
            await request()
            graceful = await _exits_before(began + grace_ms * 10**6, node, system.env)
            shutdown_ms = system.ms_since(began)
        except Skipped:
            refused = True
            raise
        finally:
            # After a graceful exit, this removes descendants and closes the node's ports. After
            # an error, it prevents an exit at a time when nothing would restart the process.
            if not refused:
                await stopped.kill()

    async def heal() -> Effect:
        effect = await stopped.heal()
        return Effect(effect.effective, {**effect.measured, "graceful": graceful})

    timing = {"shutdown_ms" if graceful else "killed_after_ms": shutdown_ms}
    return Injection({**stopped.did, **timing}, heal)


async def _exits_before(deadline: int, process: str, env: CanKill) -> bool:
    while await env.state(process) != "dead":
        if env.now() >= deadline:
            return False
        await asyncio.sleep(POLL_S)
    return True

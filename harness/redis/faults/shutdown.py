"""Stops a server with the SHUTDOWN command.

A snapshot that is saved at shutdown contains the replication id and offset. So without an
append-only file, the restart is followed by a partial resynchronization, which no kill leads to.
"""

from dataclasses import replace
from typing import Literal

from harness.environments.protocol import CanExpectExit
from harness.errors import EnvironmentFailed, NotExecuted
from harness.nemesis import victims
from harness.nemesis.availability import STARTS, environment_can
from harness.nemesis.definition import ANY_NODE, Definition, Injection, Parameter, one_of
from harness.nemesis.protocol import Arguments, Skipped
from harness.nemesis.system import System
from harness.nemesis.terminate import DEFAULT_GRACE_MS, Terminate, stop_gracefully
from harness.redis.database import TakesCommands
from harness.redis.faults.admin_commands import ADMIN_COMMANDS


class Shutdown(Definition):
    """Stop a server with SHUTDOWN; restart it when the fault is healed."""

    name = "shutdown"
    traits = replace(Terminate.traits, administrative=True)
    tags = Terminate.tags
    requires = (STARTS, environment_can(CanExpectExit, "let a server stop itself"), ADMIN_COMMANDS)
    parameters = {
        "victim": ANY_NODE,
        "mode": Parameter(
            Literal["default", "save", "nosave", "now"],
            "the command's argument: `default` (none), `save`, `nosave`, or `now`, which does not "
            "wait for replicas (Redis 7.0 and later)",
            one_of("default", "save", "save", "nosave", "now"),
        ),
    }
    records = (*Terminate.records, "command")
    measures = Terminate.measures
    effective_if = Terminate.effective_if
    sentence, detail = "{victim} was stopped with {command}", Terminate.detail
    by_hand = "Send the stated SHUTDOWN command, and later start the node again with its files."

    async def inject(
        self, system: System[CanExpectExit, TakesCommands], arguments: Arguments
    ) -> Injection:
        node, mode = victims.resolve(arguments["victim"], system), arguments["mode"]
        command = ["SHUTDOWN", *([] if mode == "default" else [mode.upper()])]

        async def request() -> None:
            system.env.expect_exit(node, expected=True)
            try:
                await system.target.ask(node, *command, timeout_s=DEFAULT_GRACE_MS / 1000)
            except NotExecuted as e:  # for example, while a replica writes its first AOF
                system.env.expect_exit(node, expected=False)
                raise Skipped(f"the server did not accept the command: {e}"[:300]) from e
            except EnvironmentFailed:
                pass  # a successful SHUTDOWN has no reply

        injection = await stop_gracefully(system, node, request, DEFAULT_GRACE_MS)
        injection.did["command"] = " ".join(command)
        return injection

"""A failover that a provider performs on request (--fault-command NAME 'request=…')."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from harness.errors import EnvironmentFailed, UsageError
from harness.inputs.known_secrets import redact
from harness.inputs.quantities import parse_duration_s
from harness.nemesis.definition import Definition, Parameter, integer
from harness.nemesis.protocol import Arguments, Effect, Layer, NoPrimary, Skipped, Traits
from harness.nemesis.system import System
from harness.nemesis.user_command import (
    MAX_OUTPUT_CHARS,
    CommandFailed,
    UserCommand,
    environment_variables,
    parse_command,
    run_shell_command,
)

DEFAULT_TIMEOUT_S, MAX_TIMEOUT_S = 900.0, 3600.0
MAX_REFUSAL_CHARS: Final = 600
POLL_S: Final = 0.1
PROBE_INTERVAL_S, PROBE_TIMEOUT_S = 2.0, 60.0  # a probe usually calls a rate-limited API
NOT_EXECUTABLE: Final = (126, 127)  # exit codes of `sh`


def request_timeout_s(arguments: Arguments) -> float:
    """Return the limit for the time from a request to the new primary. Raises `UsageError`."""
    timeout_s = parse_duration_s(arguments.get("timeout", DEFAULT_TIMEOUT_S), "timeout")
    if not 0 < timeout_s <= MAX_TIMEOUT_S:
        raise UsageError("timeout must be more than 0s and at most 1h")
    return timeout_s


class RequestedFailover(Definition):
    """Runs a shell command that requests a failover, and waits for a new primary.

    The injection is the command. The healing is the wait, and undoes nothing.
    """

    requires = UserCommand.requires
    parameters = {
        "times": Parameter(integer(1, 100), "the number of requests; default 1", optional=True),
        "timeout": Parameter(str | float, "the wait for a new primary; default 15m", optional=True),
    }
    records = ("command", "said", "requested")
    measures = ("new_primary_ms", "confirmed_by", "no_failover")
    effective_if = "a new primary was observed"
    traits = Traits(
        layer=Layer.ROLES,
        disturbs=UserCommand.traits.disturbs,
        in_all=False,
        moves_primary=True,
        requested=True,
    )
    step_timeout_s = None  # the parameter `timeout` limits both steps together

    def __init__(self, name: str, text: str) -> None:
        self.name = name
        self._commands = parse_command(name, text)

    def destroys_data(self, arguments: Arguments) -> str | None:
        return "lets the provider restart a server"

    def validate_arguments(self, given: Arguments) -> None:
        request_timeout_s(given)

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> PendingFailover:
        if arguments.get("times", 1) != 1:
            raise Skipped("times applies only to --nemesis; request each failover separately")
        pending = PendingFailover(self._commands, system, request_timeout_s(arguments))
        await pending.request()
        return pending


class PendingFailover:
    """One request, and the watch for its new primary."""

    _watch: asyncio.Task[Effect]

    def __init__(
        self, commands: Mapping[str, str], system: System[Any, Any], timeout_s: float
    ) -> None:
        self._command, self._system, self._timeout_s = commands["request"], system, timeout_s
        self.did: dict[str, Any] = {
            "command": redact(self._command)[:MAX_OUTPUT_CHARS],
            "requested": True,
        }
        self._began = system.env.now()
        self._variables = environment_variables(system)
        shards = [shard for shard in system.target.topology().shards if shard.slots]
        self._old_primaries = {shard.name: shard.primary_id for shard in shards}
        self._is_invisible = system.target.leaderless or all(
            len(shard.nodes) == 1 and (shard.anonymous or not shard.server) for shard in shards
        )
        needs_probe = self._is_invisible or any(shard.anonymous for shard in shards)
        self._probe = commands.get("probe") if needs_probe else None
        self._probe_output = ""

    async def request(self) -> None:
        """Run the command once. Raises `Skipped` instead, or `EnvironmentFailed` if it fails."""
        await self._require_observable()
        # The watch starts first, because the command may itself wait for the failover.
        self._watch = asyncio.create_task(self._await_failover())
        try:
            self.did["said"] = (await self._run_command())[-MAX_OUTPUT_CHARS:]
        except BaseException:
            self._watch.cancel()
            await asyncio.wait([self._watch])
            raise

    async def heal(self) -> Effect:
        if self._watch.cancelled():  # the cleanup after Ctrl-C must not wait again
            return Effect(False, {"no_failover": "the wait for a new primary was interrupted"})
        return await self._watch

    async def _require_observable(self) -> None:
        """Raise `Skipped` if nothing could confirm the failover, which would waste the quota."""
        if self._probe is None:
            if self._is_invisible:
                raise Skipped(
                    "no failover was requested, because the servers report no identity; add "
                    "probe=COMMAND, which must succeed only after the failover"
                )
            if None in self._old_primaries.values():
                raise NoPrimary
            return
        try:
            await run_shell_command(self._probe, "probe", self._variables, PROBE_TIMEOUT_S)
        except EnvironmentFailed as e:
            if isinstance(e, CommandFailed) and e.code not in NOT_EXECUTABLE:
                return
            raise Skipped(f"no failover was requested, because {e}"[:MAX_REFUSAL_CHARS]) from e
        raise Skipped(
            "no failover was requested, because the probe command already succeeds; it must "
            "succeed only after the failover"
        )

    async def _run_command(self) -> str:
        try:
            return await run_shell_command(
                self._command, "request", self._variables, self._timeout_s, MAX_REFUSAL_CHARS
            )
        except CommandFailed as e:
            quote = f": “{' '.join(e.output.split())}”" if e.output else " and no output"
            raise EnvironmentFailed(f"the request failed with exit code {e.code}{quote}") from e
        except EnvironmentFailed:  # a timeout
            if (await self._watch).effective:
                return ""
            raise

    async def _await_failover(self) -> Effect:
        try:
            async with asyncio.timeout(self._timeout_s):
                while not await self._has_failed_over():  # noqa: ASYNC110 - no event signals it
                    await asyncio.sleep(PROBE_INTERVAL_S if self._probe else POLL_S)
        except TimeoutError:
            what = "the probe confirmed no failover" if self._probe else "no new primary appeared"
            quote = f" (it printed “{self._probe_output}”)" if self._probe_output else ""
            why = f"{what} within {self._timeout_s:g} s of the request{quote}"
            return Effect(False, {"no_failover": why})
        ms, source = self._system.ms_since(self._began), "probe" if self._probe else "identity"
        return Effect(True, {"new_primary_ms": ms, "confirmed_by": source})

    async def _has_failed_over(self) -> bool:
        if self._probe is None:
            return any(
                shard.primary_id not in (None, self._old_primaries[shard.name])
                for shard in self._system.target.topology().shards
                if shard.name in self._old_primaries
            )
        try:
            await run_shell_command(self._probe, "probe", self._variables, PROBE_TIMEOUT_S)
        except EnvironmentFailed as e:
            self._probe_output = e.output if isinstance(e, CommandFailed) else ""
            return False
        return True

"""Faults that the user defines as shell commands (--fault-command)."""

import asyncio
import contextlib
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, get_args

from harness.db import Database, Disturbance
from harness.environments.protocol import CanStart, Environment, Guarded, HasNamedPorts
from harness.errors import EnvironmentFailed, UsageError
from harness.host import Address
from harness.inputs.addresses import is_socket
from harness.inputs.fault_parameters import is_failover_request
from harness.inputs.files import read_toml
from harness.inputs.known_secrets import redact
from harness.nemesis import victims
from harness.nemesis.availability import Requirement
from harness.nemesis.definition import Definition, Parameter, victim_fields
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System

# Limit for one shell command. Healing runs three commands, which must fit into `FAULT_TIMEOUT_S`.
COMMAND_TIMEOUT_S = 9.0
HEAL_TIMEOUT_S = 2.0  # how long the probe command may keep succeeding after the heal command
MAX_OUTPUT_CHARS = 200  # how much of a command's output the history stores
# Waits until the process $1 has exited, but at most as long as a command may take.
_AWAIT_EXIT = (
    f"n={round(COMMAND_TIMEOUT_S * 10)}; "
    'while [ $n -gt 0 ] && kill -0 "$1"; do sleep 0.1; n=$((n - 1)); done'
)
_COMMAND_LABEL = re.compile(r"(?:^|;)\s*(begin|heal|probe)=")
_REQUEST_LABEL = re.compile(r"(?:^|;)\s*(request|heal|probe)=")
PARTS = ("begin", "heal", "probe")
VICTIM = "HARNESS_VICTIM"  # also the prefix of the other variables that describe the victim


def read_fault_commands(given: tuple[tuple[str, str], ...], file: Path | None) -> dict[str, str]:
    """Return the user's faults by name, from the command line and a file. Raises `UsageError`."""
    commands = dict(given)
    if file is None:
        return commands
    for name, table in read_toml(file, "--fault-commands").items():
        if not isinstance(table, dict) or not all(isinstance(v, str) for v in table.values()):
            raise UsageError(f"--fault-commands {file}: {name!r} must be a table of strings")
        commands[name] = ";".join(f"{part}={text}" for part, text in table.items())
        # The TOML table was joined into the syntax of --fault-command. Parse that text, to catch
        # wrong keys and values that contain a separator.
        if parse_command(name, commands[name]) != {n: t.strip() for n, t in table.items()}:
            raise UsageError(
                f"--fault-commands {file}: {name!r} must have exactly the keys begin, heal and "
                "probe, or request and an optional probe, and their values must not contain "
                "`;begin=`, `;heal=` or `;probe=`"
            )
    return commands


def parse_command(name: str, text: str) -> dict[str, str]:
    """Return the commands in `begin=…;heal=…;probe=…` or `request=…`. Raises `UsageError`."""
    is_request = is_failover_request(text)
    pieces = (_REQUEST_LABEL if is_request else _COMMAND_LABEL).split(text)
    parts = dict(zip(pieces[1::2], (p.strip() for p in pieces[2::2]), strict=True))
    if is_request:
        is_repeated = len(parts) < len(pieces[1::2])
        if pieces[0].strip() or is_repeated or "heal" in parts or not all(parts.values()):
            raise UsageError(
                f"--fault-command {name}: expected 'request=COMMAND' or "
                "'request=COMMAND;probe=COMMAND'; a requested failover has no heal command"
            )
        return parts
    missing = [part for part in PARTS if not parts.get(part)]
    if missing or pieces[0].strip():
        problem = f"missing {', '.join(missing)}" if missing else f"unexpected text {pieces[0]!r}"
        raise UsageError(
            f"--fault-command {name}: {problem}; expected 'begin=…;heal=…;probe=…', where the "
            "probe command succeeds while the fault is active, or 'request=…' for a provider's "
            "failover"
        )
    return parts


def _check_not_simulated(target: Database, env: Environment) -> str | None:
    if env.simulated:
        return "commands from --fault-command need real servers, and cannot run in a simulation"
    return None


class UserCommand(Definition):
    """A fault that the user's shell commands inject and heal, run by `sh` on this machine.

    A third command, the probe, succeeds while the fault is in effect. The commands get the
    addresses of all nodes in HARNESS_NODES (`n1=host:port n2=…`), the primary's address in
    HARNESS_PRIMARY, and `begin`, `heal` or `probe` in HARNESS_STEP. HARNESS_VICTIM names the node
    to act on; see `_victim_variables`.
    """

    requires = (Requirement("real servers", _check_not_simulated),)
    parameters = {"victim": Parameter(victims.Name, f"the node in {VICTIM}", optional=True)}
    records = ("command", "said", "node", "was_primary")
    measures = ("probe",)
    effective_if = "the probe command succeeded"
    traits = Traits(
        layer=Layer.PROCESSES,
        disturbs=frozenset(get_args(Disturbance)),
        in_all=False,
        ends_processes=True,
    )

    def __init__(self, name: str, text: str) -> None:
        self.name = name
        self._commands = parse_command(name, text)

    def _mentions(self, variable: str) -> bool:
        return any(variable in command for command in self._commands.values())

    def available(self, target: Database, env: Environment) -> str | None:
        if self._mentions(f"{VICTIM}_DIR") and not isinstance(env, CanStart):
            return (
                f"{VICTIM}_DIR is known only for nodes that the harness starts; put the directory "
                "into the command"
            )
        return super().available(target, env)

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        # Other commands choose their own target, and must not be skipped for lack of a victim.
        return {"victim": victims.draw_node(chance, system)} if self._mentions(VICTIM) else {}

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> ActiveUserFault:
        victim = victims.resolve(arguments["victim"], system) if "victim" in arguments else None
        # A script may use the variables although the command that starts it does not name them.
        default = (*system.target.topology().primaries, *system.env.nodes)[0]
        variables = environment_variables(system) | _victim_variables(system, victim or default)
        active = ActiveUserFault(self.name, self._commands, variables, system)
        if victim is not None:
            active.did |= victim_fields(system, victim)
        if self.name in system.borrowed:
            raise Skipped(
                "this fault is already active, and a --fault-command fault cannot overlap itself"
            )
        system.borrowed.add(self.name)
        async with rolled_back_on_failure(active):
            await active.begin()
        return active


def _pinned_kubeconfig() -> list[str]:
    """Return arguments for `env`, so that a later run's clean-up reaches this run's cluster."""
    if files := os.environ.get("KUBECONFIG"):
        return [f"KUBECONFIG={':'.join(f and os.path.abspath(f) for f in files.split(':'))}"]
    return ["-u", "KUBECONFIG"]


class ActiveUserFault:
    """An active --fault-command fault."""

    def __init__(
        self,
        name: str,
        commands: Mapping[str, str],
        variables: Mapping[str, str],
        system: System[Any, Any],
    ) -> None:
        self.did: dict[str, Any] = {"command": redact(commands["begin"])[:MAX_OUTPUT_CHARS]}
        self._name = name
        self._commands = commands
        self._variables = variables
        self._system = system
        self._guard = system.env.guard if isinstance(system.env, Guarded) else None
        self._begun = False
        self._effect: Effect | None = None  # measured once, even if healing is retried

    async def begin(self) -> None:
        # First register the heal command with the guard, a separate process that cleans up after
        # the harness, so that the fault is healed even if the harness dies after injecting it.
        if self._guard is not None:
            assignments = [f"{name}={value}" for name, value in self._variables.items()]
            assignments = [*_pinned_kubeconfig(), *assignments]
            heal = ["env", *assignments, "HARNESS_STEP=heal", "sh", "-c", self._commands["heal"]]
            await self._guard.register(self._name, heal)
        self.did["said"] = await self._run_to_end("begin")
        self._begun = True

    async def _run_to_end(self, step: str) -> str:
        """Run `begin` or `heal`, and let it finish even if the run is interrupted or killed.

        Killing the command would also kill its background processes, and a `begin` that is still
        running could inject the fault after the guard has healed it.
        """
        key = f"{self._name} ({step} in flight)"

        async def make_guard_wait(pid: int) -> None:
            if self._guard is not None:  # the guard runs its newest command first
                with contextlib.suppress(EnvironmentFailed):  # `heal` must work without a guard
                    await self._guard.register(key, ["sh", "-c", _AWAIT_EXIT, "sh", str(pid)])

        command = asyncio.ensure_future(
            run_shell_command(self._commands[step], step, self._variables, on_start=make_guard_wait)
        )
        try:
            return await asyncio.shield(command)
        except asyncio.CancelledError:
            with contextlib.suppress(EnvironmentFailed):  # which must not replace the cancellation
                await command
            raise
        finally:
            if self._guard is not None:
                with contextlib.suppress(EnvironmentFailed):  # the run reports a lost guard
                    await self._guard.withdraw(key)

    async def heal(self) -> Effect:
        if self._begun and self._effect is None:
            self._effect = await self._probe()
        healed = True
        try:
            await self._run_to_end("heal")
        except EnvironmentFailed:
            # If `begin` failed, there may be nothing to heal. The heal command stays registered
            # with the cleanup process (`_guard`), which retries it at the end of the run.
            healed = False
            if self._begun or (await self._probe()).effective:
                raise
        await self._wait_until_healed()
        if self._guard is not None and healed:
            await self._guard.withdraw(self._name)
        self._system.borrowed.discard(self._name)
        return self._effect or Effect(False, {})

    async def _wait_until_healed(self) -> None:
        """Wait until the probe command fails, which shows that the fault is healed.

        Raises `EnvironmentFailed` on a timeout.
        """
        deadline = self._system.env.now() + round(HEAL_TIMEOUT_S * 1e9)
        while (await self._probe()).effective:
            if self._system.env.now() > deadline:
                raise EnvironmentFailed(
                    "the fault is still active: the probe command still succeeds after the heal "
                    f"command `{redact(self._commands['heal'])}`"
                )
            await asyncio.sleep(0.1)

    async def _probe(self) -> Effect:
        try:
            text = await run_shell_command(self._commands["probe"], "probe", self._variables)
        except EnvironmentFailed as e:
            return Effect(False, {"probe": str(e)[:MAX_OUTPUT_CHARS]})
        return Effect(True, {"probe": text})


def environment_variables(system: System[Any, Any]) -> dict[str, str]:
    """Return the environment variables that describe the system to a command."""
    env = system.env
    address_by_node = {node: _format_address(env.control_address(node)) for node in env.nodes}
    primaries = system.target.topology().primaries
    return {
        "HARNESS_NODES": " ".join(f"{node}={address}" for node, address in address_by_node.items()),
        "HARNESS_PRIMARY": address_by_node[primaries[0]] if primaries else "",
    }


def _victim_variables(system: System[Any, Any], victim: str) -> dict[str, str]:
    """Return the victim's name, its directory, and addresses that network faults do not affect."""
    env = system.env
    variables = {
        VICTIM: victim,
        f"{VICTIM}_ADDRESS": _format_address(env.control_address(victim)),
        # Never empty, because a script would expand "$HARNESS_VICTIM_DIR"/* to the root's files.
        f"{VICTIM}_DIR": env.data_dir(victim) if isinstance(env, CanStart) else "/nonexistent",
    }
    if isinstance(env, HasNamedPorts):
        for port in system.target.ports:
            name = f"{VICTIM}_ADDRESS_{port.upper().replace('-', '_')}"
            variables[name] = _format_address(env.control_address(victim, port))
    return variables


def _format_address(address: Address) -> str:
    return address[0] if is_socket(address) else f"{address[0]}:{address[1]}"


class CommandFailed(EnvironmentFailed):
    """A shell command exited with a code other than 0."""

    code: int
    output: str


async def run_shell_command(
    command: str,
    step: str,
    variables: Mapping[str, str],
    timeout_s: float | None = None,
    max_chars: int = MAX_OUTPUT_CHARS,
    on_start: Callable[[int], Awaitable[None]] | None = None,
) -> str:
    """Run a command, and return the redacted end of its output. Raises `EnvironmentFailed`.

    Processes that it starts in the background keep running. `on_start` receives its pid.
    """
    timeout_s, shown = timeout_s or COMMAND_TIMEOUT_S, redact(command)
    # Capture the output in a file: a pipe would stay open as long as the command's background
    # processes run.
    with tempfile.TemporaryFile() as output:
        process = await asyncio.create_subprocess_shell(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env={**os.environ, **variables, "HARNESS_STEP": step},
            start_new_session=True,
        )
        try:
            if on_start is not None:
                await on_start(process.pid)
            async with asyncio.timeout(timeout_s):
                await process.wait()
        except TimeoutError as e:
            raise EnvironmentFailed(
                f"the fault command `{shown}` timed out after {timeout_s:g} s"
            ) from e
        finally:
            if process.returncode is None:  # kill the command and the processes that it started
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                await process.wait()
        output.seek(0)
        text = redact(output.read().decode(errors="replace")).strip()[-max_chars:]
    if process.returncode:
        error = CommandFailed(
            f"the fault command `{shown}` failed with exit code {process.returncode}: {text}"
        )
        error.code, error.output = process.returncode, text
        raise error
    return text

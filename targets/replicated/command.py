"""A target for the user's own server, started from a command template such as

    mydb --listen {host}:{port} [--follow {primary}]

The template is expanded for each node without a shell. Arguments in brackets apply only to
replicas. If there are none, the harness configures replicas with REPLICAOF. The server must speak
RESP, and several nodes also need ROLE.
"""

import re
import shlex
import shutil
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from harness.db import TargetOptions
from harness.environments.protocol import Environment, ProcessSpec, Remote
from harness.errors import UsageError
from harness.history.record import TargetInfo
from harness.inputs.addresses import format_server_address
from targets.replicated import search_space
from targets.replicated.base import START_TIMEOUT_S
from targets.replicated.observed_settings import ObservedDatabase

PASSWORD_ENV_VAR = "HARNESS_PASSWORD"
COMMON_PLACEHOLDERS = ("host", "port", "dir", "node")
REPLICA_PLACEHOLDERS = ("primary", "primary_host", "primary_port")
# Matches only brackets around whole arguments. Others are literal, as in [{host}]:{port}.
_REPLICA_ARGUMENTS = re.compile(r"(?<!\S)\[((?:[^\[\]]|\[[^\[\]]*\])*)\](?!\S)")
_PLACEHOLDER = re.compile(r"\{(\w*)\}")


class CommandTemplate:
    """A command line with per-node placeholders. Raises `UsageError`."""

    def __init__(self, text: str) -> None:
        self.replicates = _REPLICA_ARGUMENTS.search(text) is not None
        self._primary = _split_command(_REPLICA_ARGUMENTS.sub("", text))
        self._replica = _split_command(_REPLICA_ARGUMENTS.sub(r"\1", text))
        if not self._primary:
            raise UsageError(
                "--command must start with a program, as in 'mydb --listen {host}:{port}'"
            )
        for name in _PLACEHOLDER.findall(text):
            if name not in (*COMMON_PLACEHOLDERS, *REPLICA_PLACEHOLDERS):
                known = " ".join(
                    f"{{{each}}}" for each in (*COMMON_PLACEHOLDERS, *REPLICA_PLACEHOLDERS)
                )
                raise UsageError(
                    f"--command: unknown placeholder {{{name}}}; available placeholders: {known}"
                )
        for name in _PLACEHOLDER.findall(" ".join(self._primary)):
            if name in REPLICA_PLACEHOLDERS:
                raise UsageError(
                    f"--command: {{{name}}} applies only to replicas; put the argument in square "
                    f"brackets, as in [--follow {{primary}}]"
                )
        if "{port}" not in text:
            raise UsageError(
                "--command must contain {port}, the placeholder for the port that the server "
                "listens on"
            )
        program = _resolve_program_path(self._primary[0])
        self._primary[0] = self._replica[0] = program
        self.program, self.name = program, Path(program).name

    def argv(self, values: Mapping[str, str]) -> list[str]:
        """Return a node's command line; a replica's if `values` contains `primary`."""
        arguments = self._replica if "primary" in values else self._primary
        return [
            _PLACEHOLDER.sub(lambda found: values[found[1]], argument) for argument in arguments
        ]


def _split_command(text: str) -> list[str]:
    """Split a command and make file paths absolute, as each node runs in its own directory."""
    try:
        arguments = shlex.split(text)
    except ValueError as e:
        raise UsageError(f"--command: {e}") from e
    return [
        str(Path(argument).absolute()) if Path(argument).is_file() else argument
        for argument in arguments
    ]


def _resolve_program_path(argument: str) -> str:
    found = shutil.which(argument)
    if found is None:
        raise UsageError(
            f"--command: {argument!r} is neither a program on PATH nor an executable file"
        )
    return str(Path(found).absolute())


class CustomCommandTarget(ObservedDatabase):
    """A server that is started with the user's own command line (`--command`)."""

    settings: Mapping[str, str] = {}
    hunting = search_space.compatible()
    _has_started = False

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        super().__init__(env, options)
        assert options.program is not None
        if env.simulated:
            raise UsageError(
                f"--command cannot be used with --env {env.name}, which starts only Redis and "
                "Valkey binaries (--binary); use --env local"
            )
        if self.starter is None:
            raise UsageError(
                f"--command cannot be used with --env {env.name}, which does not start real "
                "server processes"
            )
        if isinstance(env, Remote) and not env.shared_files:
            raise UsageError(
                "--command starts a program from this machine, which the hosts of --env "
                f"{env.name} cannot access"
            )
        if options.options or options.binary:
            raise UsageError(
                "--option and --binary cannot be used with --command; put the program and its "
                "options in --command"
            )
        self._template = CommandTemplate(options.program)
        self.executable = self._template.program
        self.name = self.version = self._template.name

    async def start(self) -> None:
        await super().start()
        self._has_started = True
        await self.observe_settings()

    def spec(self, node: str) -> ProcessSpec:
        assert self.starter is not None
        host, port = self.env.control_address(node)
        values = {"host": host, "port": str(port), "node": node, "dir": self.starter.data_dir(node)}
        followed = self.followed_by(node)
        if followed is not None and followed != node:
            host, port = self.env.address(followed, seen_from=node)
            values |= {
                "primary": format_server_address((host, port)),
                "primary_host": host,
                "primary_port": str(port),
            }
        password = self.options.credentials.password
        env = {PASSWORD_ENV_VAR: password} if password else {}
        return ProcessSpec(name=node, node=node, argv=self._template.argv(values), env=env)

    def remedies(self, faults: Collection[str]) -> list[str]:
        """Return no advice on reducing data loss, because the server's options are unknown."""
        return []

    async def joined(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            await self.control.wait(
                node, self.control.is_responsive, "is not ready", START_TIMEOUT_S
            )
            if not self._template.replicates:
                await self.repoint([node])
            if node in self._rejections and not self._has_started:
                raise UsageError(
                    f"{node} rejected REPLICAOF: {self._rejections[node].strip()}; pass --nodes 1, "
                    "or add the arguments for replicas to --command, as in [--follow {primary}]"
                )

    def _record_version(self, info: Mapping[str, str]) -> None:
        """Append the version to the name, if the server reports one."""
        versions = [text for field, text in info.items() if field.endswith("_version")]
        self.version = " ".join([self.name, *versions[:1]])

    def describe(self) -> TargetInfo:
        return TargetInfo(
            target=self.name,
            version=self.version,
            binary=self.name,
            settings=self.settings_in_force(),
        )

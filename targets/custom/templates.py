"""Expands the placeholders of a description with the addresses of one run."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from harness import (
    Address,
    CanStart,
    Environment,
    HasNamedPorts,
    ProcessSpec,
    TargetOptions,
    UsageError,
    find_program,
)
from harness.environments.nodes import CLIENT
from harness.inputs.addresses import format_server_address
from harness.inputs.description import Description
from harness.inputs.placeholders import PEER_LISTS, expand, names_in, port_fields


@dataclass(frozen=True, kw_only=True)
class Scope:
    """The processes to which the placeholders of one command refer.

    Attributes:
        node: The process that the command is about.
        local: The process on whose host the command runs.
        captured: The named groups that earlier steps matched.
    """

    node: str
    local: str
    leader: str
    members: Sequence[str]
    captured: Mapping[str, str] = field(default_factory=dict)


class Templates:
    """Expands a description's templates. Raises `UsageError` if they do not fit the run."""

    def __init__(self, description: Description, env: Environment, options: TargetOptions) -> None:
        self._description, self._env, self._options = description, env, options
        self._ports = port_fields(description.ports)
        self._ids = {process: number for number, process in enumerate(env.processes, 1)}
        self._constants = {f"option.{name}": value for name, value in options.options.items()}
        self._constants["here"] = str(Path(description.file).absolute().parent)
        self._check_names()
        commands = [
            description.start,
            *description.processes.values(),
            *(step.run for step in description.steps),
        ]
        names = (argv[0] for argv in commands if argv and isinstance(env, CanStart))
        self._programs = {name: self._find_program(name) for name in dict.fromkeys(names)}
        self.server = self._programs.get(description.start[0], "") if description.start else ""

    def _check_names(self) -> None:
        description = self._description
        templates = [text for _, text in description.process_templates()]
        templates += [text for step in description.steps for text in step.templates]
        used = [name for text in templates for name in names_in(text)]
        for name in used:
            scope, dot, rest = name.partition(".")
            if scope == "option" and name not in self._constants:
                raise UsageError(
                    f"{description.file} uses {{{name}}}: pass --option {rest}=VALUE, or set it "
                    "in the table [option]"
                )
            if dot and scope not in ("option", "leader", "local", *self._env.processes):
                raise UsageError(
                    f"{description.file} uses {{{name}}}, but the run has no node {scope}: "
                    "increase --nodes"
                )
        # A driver program receives all options, so only the Redis client can leave one unused.
        for name in self._options.options if description.protocol else ():
            if f"option.{name}" not in used:
                raise UsageError(
                    f"--option {name} would have no effect: use {{option.{name}}} in "
                    f"{description.file}"
                )

    def _find_program(self, template: str) -> str:
        description = self._description
        if not self._constants.keys() >= set(names_in(template)):
            raise UsageError(
                f"{description.file}: the program {template} may contain only the placeholders "
                "{here} and {option.NAME}"
            )
        name = expand(template, self._constants.__getitem__)
        if (template,) == description.start[:1]:
            name = self._options.binary or name
        try:
            return find_program(self._env, name, None)
        except UsageError as e:
            raise UsageError(f"{description.file}: {e}") from e

    def renew_id(self, node: str) -> None:
        """Give an erased node an unused id. With its old id, it could vote twice in one term."""
        self._ids[node] = max(self._ids.values()) + 1

    def process(self, argv: Sequence[str], scope: Scope) -> ProcessSpec:
        """Return how to run a command on the host of `scope.local`."""
        own = replace(scope, node=scope.local)
        variables = {name: self.text(t, own) for name, t in self._description.variables.items()}
        if password := self._options.credentials.password:
            variables["HARNESS_PASSWORD"] = password
        return ProcessSpec(
            name=scope.local,
            node=scope.local,
            argv=[self._programs[argv[0]], *self.arguments(argv[1:], scope)],
            env=variables,
        )

    def files(self, scope: Scope) -> dict[str, bytes]:
        return {name: self.text(t, scope).encode() for name, t in self._description.files.items()}

    def arguments(self, templates: Sequence[str], scope: Scope) -> list[str]:
        """Return one argument per template, or one per node for a space-separated `{peers}`."""
        arguments = []
        for template in templates:
            if template in ("{peers}", "{others}") and self._description.peer_separator == " ":
                arguments += self._peers(template[1:-1], scope)
            else:
                arguments.append(self.text(template, scope))
        return arguments

    def text(self, template: str, scope: Scope) -> str:
        return expand(template, lambda name: self._value(name, scope))

    def pattern(self, template: str, scope: Scope) -> re.Pattern[str]:
        """Return a regular expression in which the values of placeholders match literally."""
        text = expand(template, lambda name: f"(?:{re.escape(self._value(name, scope))})")
        return re.compile(text, re.MULTILINE)

    def control_address(self, process: str, port: str) -> Address:
        if port == CLIENT:
            return self._env.control_address(process)
        assert isinstance(self._env, HasNamedPorts)
        return self._env.control_address(process, port)

    def _peer_address(self, process: str, port: str) -> Address:
        """Return the address that all peers use. Network faults affect it."""
        if not isinstance(self._env, HasNamedPorts):
            return self._env.address(process, seen_from=process)
        return self._env.address(process, seen_from=process, port=port)

    def _peers(self, name: str, scope: Scope) -> list[str]:
        nodes = [node for node in scope.members if name == "peers" or node != scope.node]
        return [
            self.text(self._description.peer, replace(scope, node=n, captured={})) for n in nodes
        ]

    def _value(self, name: str, scope: Scope) -> str:
        if name in (known := {**self._constants, **scope.captured}):
            return known[name]
        if name in PEER_LISTS:
            return self._description.peer_separator.join(self._peers(name, scope))
        role, _, name = name.rpartition(".")
        process = {"": scope.node, "local": scope.local, "leader": scope.leader}.get(role, role)
        if name == "node":
            return process
        if name == "id":
            return str(self._ids[process])
        if name == "dir":
            return self._env.data_dir(process) if isinstance(self._env, CanStart) else "."
        port, part = self._ports[name]
        find = self._peer_address if part.startswith("address") else self.control_address
        host, number = address = find(process, port)
        parts = {"host": host, "port": str(number)}
        return parts.get(part.removeprefix("address_"), format_server_address(address))

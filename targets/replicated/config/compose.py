"""Finds the Redis or Valkey service of a Compose file, and its configuration file and flags.

Errors never quote the file, because it may contain passwords.
"""

from __future__ import annotations

import os
import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import yaml  # type: ignore[import-untyped]

from harness.errors import UsageError

MAX_BYTES: Final = 2**18  # the YAML parser is slow
_IMAGE: Final = re.compile(r"(.*/)?(redis|valkey)(-stack|-stack-server|-bundle)?([:@][^/]*)?")
_SERVER: Final = re.compile(r"(.*/)?(redis|valkey)(-stack)?-server")
_SHELL: Final = re.compile(r"(.*/)?(ba|a|da)?sh")
_SHELL_OPERATOR: Final = re.compile(r"[;&|<>]+")
_VARIABLE_WITH_OPERATOR: Final = re.compile(r"\$?\$\{(\w+):?([-+?])([^{}]*+(?:\{\w+\}[^{}]*+)*+)\}")
# The variable whose flags an image's entry point adds, by a part of the image's name.
_FLAG_VARIABLES: Final = {"redis-stack": "REDIS_ARGS", "valkey": "VALKEY_EXTRA_FLAGS"}
_DATA_DIRECTORY: Final = "/data"
_SECONDARY_FLAGS: Final = frozenset({"--sentinel", "--replicaof", "--slaveof"})


class Word(NamedTuple):
    """An argument of a command, and the file and line on which it is written."""

    text: str
    origin: str


@dataclass(frozen=True, kw_only=True)
class Service:
    """A service that runs a server.

    Attributes:
        arguments: The server's arguments. Variables have their default values.
        mounts: The path on this machine of each volume, by its path in the container.
        ignored_variables: The variables with flags that this image does not read.
        has_memory_disk: Whether the data directory is a tmpfs.
        others: The names of the file's other primaries.
    """

    name: str
    origin: str
    is_valkey: bool
    arguments: Sequence[Word]
    mounts: Mapping[str, str]
    ignored_variables: Sequence[str]
    has_memory_disk: bool
    others: Sequence[str]

    def host_path(self, inside: str) -> str | None:
        """Return the path on this machine of a path in the container, if a volume provides it."""
        inside = posixpath.normpath(posixpath.join(_DATA_DIRECTORY, inside))
        for target in sorted(self.mounts, key=len, reverse=True):
            if f"{inside}/".startswith(f"{target}/"):
                return self.mounts[target] + inside.removeprefix(target)
        return None


def read_service(path: str, content: bytes) -> Service:
    """Return the first service that runs a primary. Raises `UsageError`."""
    if len(content) > MAX_BYTES:
        raise UsageError(f"{path} exceeds {MAX_BYTES >> 10} KiB, the limit for a Compose file")
    try:
        root = yaml.compose(content, Loader=yaml.SafeLoader)
    except (yaml.YAMLError, RecursionError) as e:
        mark = getattr(e, "problem_mark", None)
        where = path if mark is None else f"{path}:{mark.line + 1}"
        raise UsageError(f"{where}: this is not valid YAML; correct it, or render it first") from e
    file = _ComposeFile(path)
    services = _mapping(_mapping(root).get("services"))
    primaries = {name: node for name, node in services.items() if file.runs_primary(node)}
    if not primaries:
        raise UsageError(
            f"{path} has no Compose service that runs a Redis or Valkey primary; save the server's "
            "settings as a redis.conf, and pass that file"
        )
    name, *others = primaries
    return file.service(name, primaries[name], others)


class _ComposeFile:
    def __init__(self, path: str) -> None:
        self._path = path

    def runs_primary(self, node: yaml.Node) -> bool:
        service = _mapping(node)
        names_server = "build" in service and any(
            _SERVER.search(word.text) for word in self._words(service, splits=False)
        )
        if not _IMAGE.fullmatch(self._image(service)) and not names_server:
            return False
        arguments = self._server_arguments(service)
        if arguments is None:
            return False
        return _SECONDARY_FLAGS.isdisjoint(word.text.partition(" ")[0] for word in arguments)

    def service(self, name: str, node: yaml.Node, others: Sequence[str]) -> Service:
        service, origin = _mapping(node), self._origin(node)
        if "bitnami" in (image := self._image(service)):
            command = shlex.join(["docker", "compose", "exec", name, "sh", "-c"])
            raise UsageError(
                f"{origin}: this image generates its configuration; save it with `{command} "
                "'cat /opt/bitnami/*/etc/[rv]*[sy].conf' >redis.conf`, and pass that file"
            )
        arguments, ignored = self._server_arguments(service) or [], []
        read = [variable for part, variable in _FLAG_VARIABLES.items() if part in image]
        for variable, value in _environment(service.get("environment")):
            if variable in read:
                arguments += self._split(Word(_with_defaults(value.value), self._origin(value)))
            elif variable in _FLAG_VARIABLES.values():
                ignored.append(variable)
        programs = [word.text for word in self._command(service) if _SERVER.fullmatch(word.text)]
        return Service(
            name=name,
            origin=origin,
            is_valkey=any("valkey" in text for text in (image, *programs)),
            arguments=arguments,
            mounts=self._mounts(service),
            ignored_variables=ignored,
            has_memory_disk=_DATA_DIRECTORY in _memory_disks(service),
            others=others,
        )

    def _image(self, service: dict[str, yaml.Node]) -> str:
        return _with_defaults(_text(service.get("image")))

    def _words(self, service: dict[str, yaml.Node], *, splits: bool) -> list[Word]:
        """Return the entry point and the command. Without `splits`, a string remains one word."""
        words: list[Word] = []
        for node in (service.get("entrypoint"), service.get("command")):
            found = [Word(_with_defaults(_text(each)), self._origin(each)) for each in _items(node)]
            is_string = isinstance(node, yaml.ScalarNode)
            words += self._split(found[0]) if is_string and splits else found
        return words

    def _command(self, service: dict[str, yaml.Node]) -> list[Word]:
        """Return the entry point and the command, or the script that they pass to a shell."""
        words = self._words(service, splits=True)
        options = [word.text for word in words[1:-1]]
        if words and _SHELL.fullmatch(words[0].text) and any("c" in each for each in options):
            return self._split(words[-1], is_script=True)
        return words

    def _server_arguments(self, service: dict[str, yaml.Node]) -> list[Word] | None:
        """Return the arguments of the server; None if the service runs another program."""
        words = self._command(service)
        starts = [i for i, word in enumerate(words) if _SERVER.fullmatch(word.text)]
        if not starts:  # the images' entry points prepend the server to flags and files
            is_implied = not words or re.match(r"-|.*\.conf$", words[0].text)
            return words if is_implied and _IMAGE.fullmatch(self._image(service)) else None
        if starts[1:]:
            raise UsageError(
                f"{words[0].origin}: the script can start the server in several ways; save the "
                "flags that apply as a redis.conf, without their dashes, and pass that file"
            )
        arguments = words[starts[0] + 1 :]
        ends = (i for i, word in enumerate(arguments) if _SHELL_OPERATOR.fullmatch(word.text))
        return arguments[: next(ends, None)]

    def _split(self, command: Word, *, is_script: bool = False) -> list[Word]:
        text = command.text.replace("\\\n", " ")
        if is_script:
            text = re.sub(r"\s[12]>", " >", text).replace("\n", " ;\n")
        lexer = shlex.shlex(text, posix=True, punctuation_chars=is_script and ";&|<>")
        lexer.whitespace_split, lexer.commenters = True, "#" if is_script else ""
        try:
            return [Word(each, command.origin) for each in lexer]
        except ValueError as e:
            raise UsageError(f"{command.origin}: the command has unbalanced quotes") from e

    def _mounts(self, service: dict[str, yaml.Node]) -> dict[str, str]:
        mounts = {}
        for volume in _items(service.get("volumes")):
            source, _, rest = _with_defaults(_text(volume)).partition(":")
            if fields := _mapping(volume):
                source, rest = _text(fields.get("source")), _text(fields.get("target"))
            if source and rest:
                path = os.path.join(os.path.dirname(self._path), source.replace("\\", "/"))
                mounts[posixpath.normpath(rest.partition(":")[0])] = os.path.normpath(path)
        return mounts

    def _origin(self, node: yaml.Node) -> str:
        return f"{self._path}:{node.start_mark.line + 1}"


def _text(node: yaml.Node | None) -> str:
    is_text = isinstance(node, yaml.ScalarNode) and not node.tag.endswith(":null")
    return str(node.value) if node is not None and is_text else ""


def _items(node: yaml.Node | None) -> list[yaml.Node]:
    """Return the items of a list, or a single value as a list."""
    if isinstance(node, yaml.SequenceNode):
        return list(node.value)
    return [] if node is None else [node]


def _memory_disks(service: dict[str, yaml.Node]) -> list[str]:
    paths = [_text(each).partition(":")[0] for each in _items(service.get("tmpfs"))]
    volumes = map(_mapping, _items(service.get("volumes")))
    paths += [_text(each.get("target")) for each in volumes if _text(each.get("type")) == "tmpfs"]
    return [posixpath.normpath(path) for path in paths]


def _mapping(node: yaml.Node | None) -> dict[str, yaml.Node]:
    """Return the entries of a mapping and of those that `<<` merges into it; otherwise none."""
    entries: dict[str, yaml.Node] = {}
    pending, seen = [node], set()
    while pending:
        each = pending.pop(0)
        if isinstance(each, yaml.MappingNode) and id(each) not in seen:
            seen.add(id(each))
            for key, value in each.value:
                if _text(key) != "<<":
                    entries.setdefault(_text(key), value)
                else:
                    pending += value.value if isinstance(value, yaml.SequenceNode) else [value]
    return entries


def _environment(node: yaml.Node | None) -> Iterator[tuple[str, yaml.ScalarNode]]:
    """Yield each variable of a mapping, or of a list of `NAME=VALUE`."""
    yield from ((name, value) for name, value in _mapping(node).items() if _text(value))
    for item in node.value if isinstance(node, yaml.SequenceNode) else ():
        name, _, value = _text(item).partition("=")
        yield name, yaml.ScalarNode(item.tag, value, item.start_mark)


def _with_defaults(text: str) -> str:
    """Expand variables as if none were set. A variable without a default remains as `$NAME`."""

    def expand(found: re.Match[str]) -> str:
        name, operator, operand = found.groups()
        return {"-": operand, "+": "", "?": f"${name}"}[operator]

    return _VARIABLE_WITH_OPERATOR.sub(expand, text)

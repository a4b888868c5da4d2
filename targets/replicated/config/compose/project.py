"""Resolves a Compose file as `docker compose config` does.

That covers `.env`, `env_file`, `extends`, and the override file beside a file with a default name.
No library does this without Docker, and a test compares the result with Compose itself.
"""

import contextlib
import os
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import yaml  # type: ignore[import-untyped]

from harness.errors import UsageError
from harness.inputs.files import MAX_COMPOSE_BYTES, TooLarge, read_bounded, to_utf8
from targets.replicated.config.compose.env_files import FileValue, parse_env_file
from targets.replicated.config.compose.variables import interpolate, without_unset
from targets.replicated.config.other_kinds import refuse_other_kind

MAX_FILES: Final = 50
MAX_NEIGHBOURS: Final = 12
ADVICE: Final = "pass the output of `docker compose config` instead"
DEFAULT_NAMES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
# Compose merges the first of these that exists, whichever default name the main file has.
OVERRIDE_NAMES: Final = (
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)
_REPLACED_KEYS: Final = ("command", "entrypoint", "test")  # other lists are concatenated
_MAX_MERGE_DEPTH: Final = 5  # no deeper key affects a server
# The limit for a project whose aliases, variables and `extends` are written out, in characters.
_MAX_EXPANDED_SIZE: Final = 2**23
_VALUE_SIZE: Final = 32  # what each value counts in addition to its text


class Text(str):
    """A scalar of a Compose file, after the substitution of its variables.

    Attributes:
        origin: The file and line on which it is written.
        inherited: The variables that it took from the environment of the harness.
        sources: The values that it took from `.env` or an `env_file`.
    """

    origin: str
    inherited: frozenset[str]
    sources: frozenset[FileValue]

    def __new__(
        cls,
        value: str,
        origin: str = "",
        inherited: frozenset[str] = frozenset(),
        sources: frozenset[FileValue] = frozenset(),
    ) -> Text:
        text = super().__new__(cls, value)
        text.origin, text.inherited, text.sources = origin, inherited, sources
        return text

    def part(self, value: str) -> Text:
        """Return a part of this text, such as a word, with the same provenance."""
        return Text(value, self.origin, self.inherited, self.sources)


class Tagged(NamedTuple):
    """A value with the tag `!override`, or with `!reset` if it is None."""

    value: Any


class Mount(NamedTuple):
    """What a container has at a path.

    Attributes:
        kind: `bind`, `volume`, `tmpfs`, or another type of Compose.
        source: The path on this machine of a bind mount, or the name of a volume.
        subpath: The directory of a volume that is mounted instead of its root.
    """

    kind: str
    source: str
    is_read_only: bool
    origin: str
    subpath: str = ""


class EnvFile(NamedTuple):
    path: str
    is_required: bool
    origin: str
    format: str
    sources: frozenset[FileValue]


class _Budget:
    """Bounds the expanded size of a project, and with it the cost of every later step."""

    def __init__(self) -> None:
        self.used = 0

    def charge(self, size: int, origin: str) -> None:
        self.used += size
        if self.used > _MAX_EXPANDED_SIZE:
            raise UsageError(
                f"{origin}: aliases, variables or `extends` expand the project beyond "
                f"{_MAX_EXPANDED_SIZE >> 20} MiB; pass a file with only the servers' services"
            )


class Project:
    """The resolved services of a Compose file. The constructor raises `UsageError`.

    In a service, `environment` is a mapping, `volumes` has a `Mount` for each path in the
    container, and `env_file` is a list of `EnvFile`. Its keys are `Text`.

    Attributes:
        files: The files that were merged, and those that define variables, such as `.env`.
        variables: The values that the files' variables have.
        top: The merged top-level keys, apart from the services.
    """

    def __init__(self, path: str) -> None:
        self.path, self.folder = path, os.path.dirname(path)
        self.files: list[str] = []
        self._documents: dict[str, list[dict[Any, Any]]] = {}
        self._budget = _Budget()
        self._texts: dict[str, str] = {}
        self.variables: dict[str, str] = dict(os.environ)
        env_paths, values = self._env_files(), dict[str, str]()
        for each in env_paths:
            values |= _as_texts(parse_env_file(each, read_text(each), os.environ, values))
        self.variables = values | self.variables
        roots = {each: self._roots(each) for each in (path, *self._override_file())}
        if not self.variables.get("COMPOSE_PROJECT_NAME"):
            self.variables["COMPOSE_PROJECT_NAME"] = self._name(roots)
        self.top: dict[Any, Any] = {}
        self.services: dict[Text, dict[Any, Any]] = {}
        for each, nodes in roots.items():
            for document in self._load(each, nodes):
                services = mapping(document.get("services"))
                known: dict[tuple[str, str], dict[str, Any]] = {}
                resolved = {
                    name: Tagged(None)
                    if value == Tagged(None)
                    else self._extended(each, services, name, known)
                    for name, value in services.items()
                }
                self.services = _merge(self.services, resolved)
                self.top = _merge(self.top, {k: v for k, v in document.items() if k != "services"})
        self.files += env_paths

    def environment(self, service: Mapping[str, Any]) -> tuple[dict[str, Text], list[EnvFile]]:
        """Return a container's variables, and its required files of variables that are missing."""
        found: dict[str, Text] = {}
        missing = []
        own = {
            name: value
            for name, value in service.get("environment", {}).items()
            if value is not None
        }
        for file in {each.path: each for each in service.get("env_file", ())}.values():
            if os.path.isfile(file.path):
                outer = {**own, **self.variables}
                if file.format not in ("", "raw"):
                    raise UsageError(f"{file.origin}: Compose knows no `format` other than raw")
                content, is_raw = read_text(file.path), file.format == "raw"
                found |= _as_texts(parse_env_file(file.path, content, outer, found, is_raw=is_raw))
            elif file.is_required:
                missing.append(file)
        for name, value in service.get("environment", {}).items():
            if isinstance(value, Text):
                found[name] = value
            elif name in self.variables:
                inherited = frozenset({name} & os.environ.keys())
                sources = text_of(self.variables[name]).sources
                found[name] = Text(self.variables[name], name.origin, inherited, sources)
            else:
                found.pop(name, None)
        return found, missing

    def is_written(self, text: str) -> bool:
        """Return whether a Compose file itself has a text, so that no variable need supply it."""
        return any(text in each for each in self._texts.values())

    def neighbours(self, service: str) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the other Compose files of the folder that add to a service, with their keys."""
        merged = {os.path.basename(each) for each in self.files}
        names = sorted(set(os.listdir(self.folder or ".")) - merged)
        names = [name for name in names if "compose" in name and name.endswith((".yml", ".yaml"))]
        for path in (os.path.join(self.folder, name) for name in names[:MAX_NEIGHBOURS]):
            with contextlib.suppress(UsageError):  # Compose could not merge that file either
                converter = _Converter(path, {}, _Budget())
                for document in map(mapping, converter.all_values(_parse(path, read_text(path)))):
                    if keys := mapping(mapping(document.get("services")).get(service)):
                        yield path, keys

    def _env_files(self) -> list[str]:
        """Return the files of variables. As in Compose, named files replace `.env`."""
        if named := [*filter(None, os.environ.get("COMPOSE_ENV_FILES", "").split(","))]:
            if missing := [each for each in named if not os.path.isfile(each)]:
                raise UsageError(
                    f"COMPOSE_ENV_FILES names {missing[0]}, which does not exist; correct or unset "
                    "that variable"
                )
            return named
        default = os.path.join(self.folder, ".env")
        is_off = os.environ.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in ("1", "t", "true")
        return [default] if os.path.isfile(default) and not is_off else []

    def _override_file(self) -> list[str]:
        paths = (os.path.join(self.folder, name) for name in OVERRIDE_NAMES)
        is_default = os.path.basename(self.path) in DEFAULT_NAMES
        return [path for path in paths if is_default and os.path.isfile(path)][:1]

    def _name(self, roots: Mapping[str, list[yaml.Node]]) -> str:
        """Return the project's name: the last top-level `name`, or else that of the folder."""
        names = [os.path.basename(os.path.abspath(self.folder))]
        for path, nodes in roots.items():
            converter = _Converter(path, self.variables, self._budget)
            for root in (each for each in nodes if isinstance(each, yaml.MappingNode)):
                own = converter.all_values(
                    value for key, value in root.value if key.value == "name"
                )
                names += filter(None, (without_unset(text_of(each)) for each in own))
        return re.sub(r"[^a-z0-9_-]", "", names[-1].lower()).lstrip("_-")

    def _roots(self, path: str) -> list[yaml.Node]:
        self._texts[path] = read_text(path)
        return _parse(path, self._texts[path])

    def _load(self, path: str, roots: list[yaml.Node] | None = None) -> list[dict[str, Any]]:
        if path not in self._documents:
            if len(self._documents) >= MAX_FILES:
                raise UsageError(f"{self.path} extends more than {MAX_FILES} files; {ADVICE}")
            converter = _Converter(path, self.variables, self._budget)
            self._documents[path] = [
                *map(mapping, converter.all_values(roots or self._roots(path)))
            ]
            self.files.append(path)
        return self._documents[path]

    def _extended(
        self,
        path: str,
        services: Mapping[str, Any],
        name: str,
        known: dict[tuple[str, str], dict[str, Any]],
    ) -> dict[str, Any]:
        """Return a service of a file, merged into the services that it extends.

        Args:
            known: The services that are already resolved, by file and name. This adds to it.
        """
        wanted = path, name
        chain: dict[tuple[str, str], dict[str, Any]] = {}  # each extends the next
        while (path, name) not in known:
            service = _normalized(mapping(services[name]), os.path.dirname(path))
            if not (base := service.pop("extends", None)):
                known[path, name] = service
                break
            chain[path, name] = service
            base = mapping(base) or {"service": base}
            base_name = text_of(base.get("service"))
            if file := without_unset(text_of(base.get("file"))):
                path = os.path.normpath(os.path.join(os.path.dirname(path), file))
                if text_of(base["file"]).sources and not os.path.isfile(path):
                    lines = ", ".join(sorted(each.origin for each in base["file"].sources))
                    raise UsageError(
                        f"{base['file'].origin}: no file matches the path from {lines}; correct it"
                    )
                services = {
                    name: each
                    for document in self._load(path)
                    for name, each in mapping(document.get("services")).items()
                }
            if base_name not in services or (path, base_name) in chain:
                problem = "extends itself" if base_name in services else "extends no known service"
                raise UsageError(
                    f"{base_name.origin or path}: the service {name} {problem}; correct it"
                )
            name = base_name
        inherited = known[path, name]
        for link, service in reversed(chain.items()):
            self._budget.charge(_size(inherited), link[0])
            merged: dict[str, Any] = _merge(_merge(None, inherited), service)
            # A tag also applies to the files that this one is merged into.
            tagged = {key: value for key, value in service.items() if isinstance(value, Tagged)}
            inherited = known[link] = merged | tagged
        return known[wanted]


def _as_texts(values: Mapping[str, FileValue]) -> dict[str, Text]:
    return {
        name: Text(each.value, each.origin, sources=frozenset({each}))
        for name, each in values.items()
    }


def _size(value: Any) -> int:
    """Return what a value counts in the `_Budget`."""
    size, pending = 0, [value]
    while pending:
        each = pending.pop()
        size += _VALUE_SIZE + (len(each) if isinstance(each, str) else 0)
        if isinstance(each, dict | list | tuple):
            pending += each.values() if isinstance(each, dict) else each
    return size


def read_text(path: str) -> str:
    """Return the text of a file that a Compose project consists of. Raises `UsageError`."""
    if os.path.exists(path) and not os.path.isfile(path):
        raise UsageError(f"{path} is not a regular file")
    try:
        content = read_bounded(path, MAX_COMPOSE_BYTES)
    except TooLarge as e:
        limit = f"{MAX_COMPOSE_BYTES >> 10} KiB"
        raise UsageError(f"{path} exceeds {limit}, the limit for a Compose file") from e
    except (OSError, ValueError) as e:
        reason = getattr(e, "strerror", e)
        raise UsageError(f"cannot read {path}: {reason}; name a readable copy of the file") from e
    try:
        return to_utf8(content).decode(errors="surrogateescape")
    except UnicodeError as e:
        raise UsageError(f"cannot read {path}: {e}; save the file with UTF-8 encoding") from e


def mapping(value: Any) -> dict[Any, Any]:
    value = value.value if isinstance(value, Tagged) else value
    return value if isinstance(value, dict) else {}


def items(value: Any) -> list[Any]:
    """Return the items of a list, or a single value as a list."""
    value = value.value if isinstance(value, Tagged) else value
    return value if isinstance(value, list) else [] if value is None else [value]


def text_of(value: Any) -> Text:
    return value if isinstance(value, Text) else Text("")


def is_true(value: Any) -> bool:
    return text_of(value).lower() in ("true", "yes", "on", "y")


def host_path(folder: str, path: str) -> str:
    path = os.path.expanduser(without_unset(path).replace("\\", "/"))
    return os.path.normpath(os.path.join(folder, path))


def _parse(path: str, text: str) -> list[yaml.Node]:
    refuse_other_kind(path, text, is_yaml=True)
    with _refusing_invalid_yaml(path):
        return list(yaml.compose_all(text, Loader=yaml.SafeLoader))


@contextlib.contextmanager
def _refusing_invalid_yaml(path: str) -> Iterator[None]:
    try:
        yield
    except (yaml.YAMLError, RecursionError) as e:
        mark = getattr(e, "problem_mark", None)
        where = path if mark is None else f"{path}:{mark.line + 1}"
        raise UsageError(f"{where}: this is not valid YAML; correct it, or render it first") from e


class _Converter:
    """Converts YAML nodes to values that know their lines. An alias shares its anchor's value."""

    def __init__(self, path: str, variables: Mapping[str, str], budget: _Budget) -> None:
        self._path, self._variables, self._budget = path, variables, budget
        self._values: dict[yaml.Node, Any] = {}
        self._sizes: dict[yaml.Node, int] = {}

    def all_values(self, nodes: Iterable[yaml.Node]) -> list[Any]:
        with _refusing_invalid_yaml(self._path):
            return [self.convert(each) for each in nodes]

    def convert(self, node: yaml.Node) -> Any:
        if node in self._values:
            self._budget.charge(self._sizes[node], self._origin(node))
            return self._values[node]
        before = self._budget.used
        value = None if node.tag == "!reset" else self._untagged(node)
        self._budget.charge(_VALUE_SIZE + len(text_of(value)), self._origin(node))
        self._sizes[node] = self._budget.used - before
        self._values[node] = Tagged(value) if node.tag in ("!reset", "!override") else value
        return self._values[node]

    def _untagged(self, node: yaml.Node) -> Any:
        if isinstance(node, yaml.SequenceNode):
            return [self.convert(each) for each in node.value]
        if isinstance(node, yaml.ScalarNode):
            return None if node.tag.endswith(":null") else self._text(node)
        own: dict[Text, Any] = {}
        merged: list[Any] = []
        for key, value in node.value:
            if key.tag.endswith(":merge"):
                merged += items(self.convert(value))
            elif isinstance(key, yaml.ScalarNode):
                self._budget.charge(len(key.value), self._origin(key))
                own[Text(key.value, self._origin(key))] = self.convert(value)
        for each in merged:
            own |= {key: value for key, value in mapping(each).items() if key not in own}
        return own

    def _text(self, node: yaml.ScalarNode) -> Text:
        used = set()

        def lookup(name: str) -> str | None:
            used.add(name)
            return self._variables.get(name)

        try:
            value = interpolate(node.value, lookup, is_strict=True)
        except ValueError as e:
            raise UsageError(f"{self._origin(node)}: {e}; correct this line") from e
        inherited = frozenset(filter(os.environ.__contains__, used))
        sources = (each for name in used for each in text_of(self._variables.get(name)).sources)
        return Text(value, self._origin(node), inherited, frozenset(sources))

    def _origin(self, node: yaml.Node) -> str:
        return f"{self._path}:{node.start_mark.line + 1}"


def _normalized(service: dict[Text, Any], folder: str) -> dict[Any, Any]:
    """Give the keys that have several syntaxes a single one, in which they can be merged."""
    normalized = dict(service)
    for key, value in service.items():
        result: Any
        if key == "environment":
            result = mapping(value) or dict(map(_assignment, map(text_of, items(value))))
        elif key == "volumes":
            result = dict(_mount(each, folder) for each in items(value))
        elif key == "env_file":
            result = [_env_file(each, folder) for each in items(value)]
        elif key == "tmpfs":
            result = items(value)
        elif key == "build" and value is not None:
            result = mapping(value) or {"context": value}
            result = result | {"context": host_path(folder, text_of(result.get("context")))}
        else:
            continue
        if isinstance(value, Tagged):
            result = Tagged(None if value.value is None else result)
        normalized[key] = result
    return normalized


def _assignment(item: Text) -> tuple[Text, Text | None]:
    name, equals, value = item.partition("=")
    return Text(name, item.origin), item.part(value) if equals else None


def _env_file(entry: Any, folder: str) -> EnvFile:
    fields = mapping(entry)
    path = text_of(fields.get("path", entry))
    is_required = "required" not in fields or is_true(fields["required"])
    file_format = text_of(fields.get("format"))
    return EnvFile(host_path(folder, path), is_required, path.origin, file_format, path.sources)


def _mount(entry: Any, folder: str) -> tuple[str, Mount]:
    if fields := mapping(entry):
        kind, source, target = (text_of(fields.get(name)) for name in ("type", "source", "target"))
        mount = Mount(kind, source, is_true(fields.get("read_only")), target.origin)
        mount = mount._replace(subpath=text_of(mapping(fields.get("volume")).get("subpath")))
        path = str(target)
    else:
        written = text_of(entry)
        first, *others = without_unset(written).split(":")
        name, path = (first, others[0]) if others else ("", first)
        is_read_only = "ro" in ",".join(others[1:]).split(",")
        is_bind = name.startswith((".", "/", "~"))
        mount = Mount("bind" if is_bind else "volume", name, is_read_only, written.origin)
    if mount.kind == "bind":
        mount = mount._replace(source=host_path(folder, mount.source))
    return posixpath.normpath(path), mount


def _merge(base: Any, other: Any, depth: int = 0) -> Any:
    if isinstance(other, Tagged):
        return _merge(None, other.value, depth)
    if isinstance(base, list) and isinstance(other, list):
        return [*base, *other]
    if not isinstance(other, dict) or depth > _MAX_MERGE_DEPTH:
        return other
    merged = dict(base) if isinstance(base, dict) else {}
    for key, value in other.items():
        earlier = merged.pop(key, None) if key in _REPLACED_KEYS else merged.get(key)
        if isinstance(value, Tagged) and value.value is None:
            merged.pop(key, None)
        elif key.startswith("x-"):
            merged[key] = value
        else:
            merged[key] = _merge(None if key in _REPLACED_KEYS else earlier, value, depth + 1)
    return merged

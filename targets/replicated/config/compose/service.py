"""Finds how the container of a Compose service starts its server, and which files it sees."""

import contextlib
import itertools
import os
import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from harness.errors import UsageError
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.wording.sentences import format_count, join_with_and
from targets.replicated.config.compose import scripts
from targets.replicated.config.compose.command_line import OPERATOR, split_command
from targets.replicated.config.compose.env_files import FileValue
from targets.replicated.config.compose.project import (
    EnvFile,
    Mount,
    Project,
    Text,
    host_path,
    items,
    mapping,
    read_text,
    text_of,
)
from targets.replicated.config.compose.unread_parts import (
    dockerfile,
    flatten,
    remark,
    unread,
    unread_keys,
    unread_statement,
    unread_variables,
)
from targets.replicated.config.compose.variables import UNNAMED, UNSET, without_unset

DATA_DIRECTORY: Final = "/data"
_IMAGE: Final = re.compile(
    r"(?P<owner>.*/)?(redis|valkey)(?P<kind>-stack|-stack-server|-bundle|-sentinel)?"
    r"(?P<tag>[:@][^/]*)?"
)
_OFFICIAL_OWNER: Final = re.compile(
    r"(docker\.io/)?|(.*/)?(library|redis|valkey(-io)?|amd64|arm\d\dv\d)/"
)
_SERVER: Final = re.compile(r"(.*/)?(redis|valkey)(-stack)?-(server|sentinel)")
_SHELL: Final = re.compile(r"(.*/)?(ba|a|da)?sh")
_START_SCRIPT: Final = re.compile(r"(/usr/local/bin/)?docker-entrypoint\.sh")
_WRAPPER: Final = re.compile(r"(.*/)?(exec|nohup|tini|dumb-init|gosu|su-exec|redis|valkey|--)")
_BEFORE_PROGRAM: Final = (";", "&", "|", "\n", "--", "-c", "exec", "then", "else")
# What remains of a backslash at the end of a line, in a literal or a folded block.
_CONTINUATION: Final = re.compile(r"\A\s*\n\s*\Z|(\A\s+|\n)--\w")
_STACK_SCRIPT: Final = "/entrypoint.sh"
_STACK_FILE: Final = "/redis-stack.conf"
_MAX_SCRIPT_DEPTH: Final = 3
_MAX_FILE_ARGUMENTS: Final = 100


class Service:
    """A service of a project. Nothing but its name and image is examined until `start`.

    Attributes:
        count: The number of its containers.
        mounts: What the container has at each path.
        program: The server's binary; empty if the service starts none.
        arguments: The server's arguments.
        has_script: Whether a script may prepare files before the server starts.
        findings: The parts that the harness does not apply, and its assumptions.
    """

    def __init__(self, project: Project, name: Text) -> None:
        self._project, self.keys = project, project.services[name]
        self.name, self.origin = str(name), name.origin
        self.image = without_unset(text_of(self.keys.get("image")))
        self._image = _IMAGE.fullmatch(self.image)
        scale = text_of(self.keys.get("scale", mapping(self.keys.get("deploy")).get("replicas")))
        self.count = int(scale) if re.fullmatch(r"\d{1,4}", scale) else 1
        self.mounts: dict[str, Mount] = {}
        self.program = ""
        self.arguments: list[Text] = []
        self.has_script = False
        self.findings: list[ConfigFinding] = []
        self._inline: dict[str, Text] = {}  # the files of `configs` with their content, by path
        self._environment: dict[str, Text] = {}
        self._lost: list[Text] = []  # the ends of the commands that Compose cuts off
        self._mounted_scripts: list[Text] = []
        self._used = flatten([self.keys.get(key) for key in ("entrypoint", "command")])

    @property
    def may_run_server(self) -> bool:
        words = re.findall(r"[^\s'\";&|]+|[;&|\n]", self._used)
        return self._image is not None or self._server_among(words) is not None

    def _server_among(self, words: Sequence[str]) -> int | None:
        """Return the position of the server's program, whose name a service may have too."""
        for at, word in enumerate(words):
            begins_command = at == 0 or words[at - 1] in _BEFORE_PROGRAM
            if _SERVER.fullmatch(word) and (begins_command or word not in self._project.services):
                return at
        return None

    @property
    def runs_client(self) -> bool:
        return re.search(r"(redis|valkey)-(cli|benchmark|check)", self._used) is not None

    @property
    def is_active(self) -> bool:
        """Whether `docker compose up` starts it."""
        profiles = {*map(text_of, items(self.keys.get("profiles")))}
        enabled = self._project.variables.get("COMPOSE_PROFILES", "").split(",")
        return self.count > 0 and (not profiles or "*" in enabled or bool(profiles & {*enabled}))

    @property
    def is_official(self) -> bool:
        """Whether the contents of its image are known."""
        owner = None if self._image is None else self._image["owner"] or ""
        return owner is not None and bool(_OFFICIAL_OWNER.fullmatch(owner)) and not self._is_built

    @property
    def _is_built(self) -> bool:
        return "build" in self.keys

    @property
    def is_valkey(self) -> bool:
        return "valkey" in self.image or "valkey" in self.program

    @property
    def version(self) -> tuple[int, ...]:
        """The version in the image's tag; empty if it has none."""
        found = re.match(
            r":v?(\d{1,3})(?:\.(\d{1,3}))?", (self._image and self._image["tag"]) or ""
        )
        return tuple(int(each) for each in found.groups() if each) if found else ()

    @property
    def has_own_network(self) -> bool:
        return text_of(self.keys.get("network_mode")) in ("", "bridge")

    @property
    def host_names(self) -> set[str]:
        """The names and addresses under which other containers reach it."""
        names = {
            self.name,
            *(text_of(self.keys.get(key)) for key in ("hostname", "container_name")),
        }
        for network in map(mapping, mapping(self.keys.get("networks")).values()):
            names.update(
                map(text_of, (*items(network.get("aliases")), network.get("ipv4_address")))
            )
        return names - {""}

    @property
    def networks(self) -> set[str]:
        given = self.keys.get("networks")
        return {*mapping(given), *map(text_of, items(given))} - {""} or {"default"}

    def commands_and_scripts(self) -> str:
        """Return its command, and the text of the mounted scripts that the command names."""
        with contextlib.suppress(UsageError):
            self._find_mounts()
        words = re.findall(r"""[^\s'"<;&|()]+""", self._used)
        return f"{self._used}\n{self._text_of_files(words)}"

    def with_variables(self, script: str) -> str:
        """Return a script with the numbers that the container's environment supplies to it."""
        try:
            environment, _ = self._project.environment(self.keys)
        except UsageError:
            return script
        assigned = scripts.assigned_variables(script)
        numbers = {
            name: value
            for name, value in environment.items()
            if re.fullmatch(r"\d{1,4}", value) and name not in assigned
        }
        return re.sub(r"\$\{?(\w+)\}?", lambda found: numbers.get(found[1], found[0]), script)

    def cut_off_text(self) -> str:
        """Return the ends of `entrypoint` and `command` that Compose does not run."""
        lost = []
        for key in "entrypoint", "command":
            with contextlib.suppress(ValueError):  # Compose refuses such a command
                lost.append(split_command(text_of(self.keys.get(key))).lost)
        return "\n".join(lost)

    def _text_of_files(self, words: Sequence[str]) -> str:
        texts = []
        for word in words[:_MAX_FILE_ARGUMENTS]:
            with contextlib.suppress(UsageError):  # for example, a binary file
                texts.append(self._script_in(word) or "")
        return "\n".join(texts)

    def variable(self, name: str) -> str:
        return self._environment.get(name, "")

    # --- files

    def absolute(self, inside: str) -> str:
        directory = text_of(self.keys.get("working_dir")) or DATA_DIRECTORY
        return posixpath.normpath(posixpath.join(directory, inside))

    def mount_of(self, inside: str) -> tuple[str, Mount] | None:
        """Return the mount that contains a path of the container, and where it is mounted."""
        inside = self.absolute(inside)
        targets = [each for each in self.mounts if f"{inside}/".startswith(f"{each}/")]
        return (target := max(targets, key=len), self.mounts[target]) if targets else None

    def host_path(self, inside: str) -> str | None:
        """Return the path on this machine of a path in the container, if a mount provides it."""
        if (found := self.mount_of(inside)) is None or found[1].kind != "bind":
            return None
        return found[1].source + self.absolute(inside).removeprefix(found[0])

    def inline_file(self, inside: str) -> Text | None:
        """Return the content of a file that the Compose file itself has."""
        return self._inline.get(self.absolute(inside))

    def _find_mounts(self) -> None:
        for target, mount in self.keys.get("volumes", {}).items():
            volume = mapping(mapping(self._project.top.get("volumes")).get(mount.source))
            is_memory = mapping(volume.get("driver_opts")).get("type") in ("tmpfs", "ramfs")
            self.mounts[target] = mount._replace(kind="tmpfs") if is_memory else mount
        for entry in map(text_of, self.keys.get("tmpfs", ())):
            target = posixpath.normpath(entry.partition(":")[0])
            self.mounts[target] = Mount("tmpfs", "", False, entry.origin)
        for key, folder in ("configs", "/"), ("secrets", "/run/secrets"):
            for entry in items(self.keys.get(key)):
                source = text_of(mapping(entry).get("source", entry))
                target = posixpath.join(folder, text_of(mapping(entry).get("target")) or source)
                defined = mapping(mapping(self._project.top.get(key)).get(source))
                if file := text_of(defined.get("file")):
                    path = host_path(self._project.folder, file)
                    self.mounts[target] = Mount("bind", path, True, source.origin)
                elif "content" in defined:
                    self._inline[target] = text_of(defined["content"])

    # --- the command

    def start(self) -> None:
        """Find the server and its arguments. Raises `UsageError`."""
        self._find_mounts()
        self._environment, missing = self._project.environment(self.keys)
        entrypoint, command = self.words_of("entrypoint"), self.words_of("command")
        has_start_script = self.keys.get("entrypoint") is None
        words = [*entrypoint, *command]
        if "bitnami" in self.image and not any(_SERVER.fullmatch(word) for word in words):
            raise UsageError(f"{self.origin}: this image generates its configuration")
        instructions = "ENTRYPOINT" if words else "CMD|ENTRYPOINT"
        built = dockerfile(self.keys["build"]) if self._is_built and has_start_script else ""
        if re.search(rf"(?im)^\s*({instructions})\b", built) and not _SERVER.search(self._used):
            return  # only the Dockerfile states how the server starts
        if "-stack" in self.image and words in ([], [_STACK_SCRIPT]):
            self._start_stack()
        elif has_start_script and self._image is not None:
            self._run([Text("docker-entrypoint.sh", self.origin), *words])
        else:
            self._run(words)
        self._require_intact_command()
        if not self.program:
            return
        self.findings += map(_cut_command, self._lost)
        self.findings += unread_keys(self.keys)
        self.findings += unread_variables(self._environment, self._used)
        self.findings += self._assumptions(missing)

    def words_of(self, key: str) -> list[Text]:
        """Return the words of `entrypoint` or `command`. Raises `UsageError`."""
        value = self.keys.get(key)
        if not isinstance(value, Text):
            return list(map(text_of, items(value)))
        try:
            words, lost = split_command(value)
        except ValueError as e:
            hint = _from_files(
                each for each in value.sources if re.search(r"['\"`()\\]", each.value)
            )
            raise UsageError(f"{value.origin}: {e}{hint}; Compose refuses it too") from e
        self._lost += [value.part(lost)] if lost else []
        return list(map(value.part, words))

    def _require_intact_command(self) -> None:
        for lost in self._lost:
            if not self.program and not self.runs_client and _SERVER.search(lost):
                raise UsageError(
                    f"{lost.origin}: Compose ends the command at its first unquoted &, ;, |, < or "
                    ">, before it starts the server; pass the command to `sh -c` in quotes"
                )
        # The rest of a password would be taken for further flags, which diagnostics name.
        for flag, word in itertools.pairwise(self.arguments):
            if not re.fullmatch("--(requirepass|masterauth|primaryauth)", flag.lower()):
                continue
            if split := [v for v in word.sources if v.value.split(maxsplit=1)[:-1] == [word]]:
                raise UsageError(
                    f"{word.origin}: a space splits the password from {_lines(split)} into several "
                    "arguments; put its variable in quotes"
                )
        for word in filter(_CONTINUATION.search, self.arguments):
            raise UsageError(
                f"{word.origin}: the server would get a line break or a space before a flag, and "
                "would not start; a backslash continues no line in Compose, so remove it"
            )

    def _flags_in(self, name: str) -> list[Text]:
        """Return the flags that an image's start script takes from a variable."""
        self._used += f" {name}"
        if (value := self._environment.get(name)) is None:
            return []
        words = ("" if word in ('""', "''") else word for word in value.split())
        return list(map(value.part, words))

    def _start_stack(self) -> None:
        """The default command of Redis Stack is a script that reads a file and REDIS_ARGS."""
        has_file = self.mount_of(_STACK_FILE) or self.inline_file(_STACK_FILE)
        directory = self.variable("REDIS_DATA_DIR") or DATA_DIRECTORY
        own = [*([_STACK_FILE] if has_file else []), "--dir", directory, "--protected-mode", "no"]
        words = [Text(each, self.origin) for each in ("redis-server", *own)]
        self._run([*words, *self._flags_in("REDIS_ARGS")])

    def _run(self, words: Sequence[Text], depth: int = 0) -> bool:
        """Follow a command to the server. Return whether it was understood."""
        while words and _WRAPPER.fullmatch(words[0]):
            words = words[1:]
        if not words:
            return True
        first, *rest = words
        if _START_SCRIPT.fullmatch(first) and self._image and not self._script_in(first):
            # The images' start script prepends the server to flags and files.
            if not rest or re.match(r"-|.*\.conf$", rest[0]):
                rest.insert(0, Text("redis-server", first.origin))
            flags = self._flags_in("VALKEY_EXTRA_FLAGS") if "valkey" in self.image else []
            return self._run([*rest, *flags], depth)
        if _SERVER.fullmatch(first):
            if self.program:
                raise UsageError(f"{first.origin}: the script can start the server in several ways")
            self.program, self.arguments = first, rest
            return True
        if depth < _MAX_SCRIPT_DEPTH and (found := self._script_and_arguments(words)):
            self._run_script(*found, depth + 1)
            return True
        if not depth and (at := self._server_among(words)) is not None:
            what = "the program that starts the server"
            self.findings.append(unread(first.origin, what, " ".join(words[:at])))
            self.has_script = True
            return self._run(words[at:], depth)
        return False

    def _script_and_arguments(self, words: Sequence[Text]) -> tuple[Text, Sequence[Text]] | None:
        if _SHELL.fullmatch(words[0]):
            at = 1
            while at < len(words) and (words[at].startswith("-") or words[at] == "pipefail"):
                at += 1
            if at < len(words) and any(re.fullmatch(r"-\w*c\w*", each) for each in words[1:at]):
                return words[at], words[at + 2 :]
            words = words[at:]
        script = self._script_in(words[0]) if words else None
        return None if script is None else (script, words[1:])

    def _script_in(self, inside: str) -> Text | None:
        for each in (inside,) if "/" in inside else (inside, f"/usr/local/bin/{inside}"):
            if (path := self.host_path(each)) is not None and os.path.isfile(path):
                self._mounted_scripts.append(Text(read_text(path), path))
                return self._mounted_scripts[-1]
            if (content := self.inline_file(each)) is not None:
                return content
        return None

    def _run_script(self, script: Text, arguments: Sequence[Text], depth: int) -> None:
        self._used += f" {script}"
        try:
            found = list(scripts.statements(script, self._environment, arguments))
        except ValueError as e:
            raise UsageError(f"{script.origin}: {e}") from e
        self.has_script |= len(found) > 1
        used = [script, *(value for name, value in self._environment.items() if name in script)]
        inherited = frozenset(name for each in used for name in each.inherited)
        sources = frozenset(source for each in used for source in each.sources)
        for statement in found:
            words = [
                each if isinstance(each, Text) else Text(each, script.origin, inherited, sources)
                for each in statement.words
            ]
            if not words or not (self._run(words, depth) or self._copy(words)):
                inputs = self._text_of_files(words[1:])
                findings = list(unread_statement(statement, script.origin, inputs))
                # A finding quotes the program or assigned variable, and the first output.
                quoted = ["".join(statement.words[:1]).partition("=")[0], *statement.outputs[:1]]
                if findings and sources and not all(map(self.is_written, quoted)):
                    what = f"a statement of the script{_from_files(sources)}"
                    findings = [unread(script.origin, what, f"{statement.text}\n{inputs}")]
                self.findings += findings

    def source_of(self, words: Iterable[Text]) -> str:
        """Return the lines of `.env` or an `env_file` that may supply the words; empty if none."""
        private = (each for each in words if each.sources and not self.is_written(each))
        return _lines(sources) if (sources := {v for each in private for v in each.sources}) else ""

    def is_written(self, text: str) -> bool:
        """Return whether a text is safe to quote, because it is not only in a variable's value."""
        return self._project.is_written(text) or any(text in each for each in self._mounted_scripts)

    def _copy(self, words: Sequence[Text]) -> bool:
        """Apply `cp FILE COPY`, the usual way to get a writable file. Return whether it is that."""
        if len(words) != 3 or words[0] != "cp" or self.program or not words[2].endswith(".conf"):
            return False
        path, copy = self.host_path(words[1]), self.absolute(words[2])
        # Another statement may also provide the copy, for example if this one is conditional.
        if path is None or not os.path.isfile(path) or self.mount_of(copy):
            return False
        self.mounts[copy] = Mount("bind", path, False, words[0].origin)
        return True

    def _assumptions(self, missing_files: Sequence[EnvFile]) -> Iterator[ConfigFinding]:
        if not self.is_official and not self._is_built:
            yield unread(self.origin, "the start script of this image", "")
        if self.host_path(_STACK_SCRIPT) and "-stack" in self.image:
            yield unread(self.origin, f"the file at {_STACK_SCRIPT}", "")
        for file in missing_files:
            path = f"that {_lines(file.sources)} names" if file.sources else file.path
            yield ConfigFinding(
                kind=Kind.MISSING_FILE,
                origin=self.origin,
                text=f"the env_file {path} does not exist, so the run lacks its variables",
                effect=Effect.REPAIR if self._reads_variables else Effect.REMARK,
            )
        for before, word in itertools.pairwise(self.arguments):
            # Only a flag's first value is certain not to expand to further flags.
            if word == scripts.COMPUTED and not before.startswith("--"):
                yield unread(word.origin, "the arguments that the script computes", "")
        values = [text_of(self.keys.get("image")), *self.arguments]
        yield from self._unset_variables(values)
        if inherited := sorted({name for each in values for name in each.inherited}):
            text = f"as in Compose, your environment supplies {join_with_and(inherited)}"
            yield remark(self.origin, text)

    def _unset_variables(self, values: Sequence[Text]) -> Iterator[ConfigFinding]:
        """Yield remarks about unset variables. A name may be the end of a password with a `$`."""
        names: set[str] = set()
        advice: dict[str, str] = {}  # by the line of `.env` or of an `env_file`
        for value in values:
            for marker in UNSET.finditer(value):
                if marker[0] == UNNAMED:
                    lines = (each.origin for each in value.sources if UNNAMED in each.value)
                    advice |= dict.fromkeys(lines, "put the value in single quotes")
                elif value.sources and not self.is_written(marker[1]):
                    lines = (each.origin for each in value.sources if "$" in each.value)
                    advice |= dict.fromkeys(lines, "keep the script's shell from expanding it")
                else:
                    names.add(marker[1])
        if names:
            listed = join_with_and(sorted(names))
            yield remark(
                self.origin, f"nothing sets {listed}, so Compose would use an empty string"
            )
        for origin, remedy in sorted(advice.items()):
            text = "a `$` in this value begins a variable that nothing sets, so the server lacks"
            yield remark(origin, f"{text} that part; if the `$` is literal, {remedy}")

    @property
    def _reads_variables(self) -> bool:
        return bool(re.search(r"\b(REDIS_ARGS|VALKEY_EXTRA_FLAGS)\b|\$", without_unset(self._used)))


def _lines(values: Iterable[FileValue]) -> str:
    return join_with_and(sorted({each.origin for each in values}))


def _from_files(values: Iterable[FileValue]) -> str:
    """Return a clause that locates values from `.env` or an `env_file` without quoting them."""
    values = list(values)
    return f" (with text from {_lines(values)})" if values else ""


def _cut_command(lost: Text) -> ConfigFinding:
    """Return the finding about a cut command. It is a remark, since the run lacks the flags too."""
    flags = len(re.findall(r"\s['\"]?--\w", lost))
    hint = _from_files(each for each in lost.sources if OPERATOR.search(each.value))
    return ConfigFinding(
        kind=Kind.CUT_COMMAND,
        origin=lost.origin,
        text=f"Compose ends this command{hint} at its first unquoted &, ;, |, < or >, so your "
        f"server and the run lose {format_count(flags, 'flag') if flags else 'the rest'}; quote "
        "the value, or write the command as a list",
    )

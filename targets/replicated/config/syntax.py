"""The syntax of redis.conf: lines, quoted arguments and includes.

Errors never quote an argument, because it may be a password. The exception is a path that does not
come from `.env` or an `env_file`.
"""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from harness.errors import UsageError
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.inputs.files import MAX_SETTINGS_BYTES, read_bounded
from harness.inputs.known_secrets import learn
from harness.inputs.secret_rule import is_acl_password, is_secret_name, secrets_in_setting

if TYPE_CHECKING:
    from targets.replicated.config.compose.project import Text
    from targets.replicated.config.compose.service import Service

MAX_BYTES = MAX_SETTINGS_BYTES  # of a file with all its includes
MAX_FILES = 1000
MAX_INCLUDE_DEPTH = 32
# As in the server's sdssplitargs, a quote may open inside an argument, and must end the argument.
_ARGUMENT = re.compile(
    rb"""([^ \t\r"']*+)(?:"((?:\\.|[^"\\])*+)"|'((?:\\'|[^'])*+)')?(?:\s+|\Z)""", re.DOTALL
)
_ESCAPE = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)
_SWITCHES = ("save", "sentinel")  # the flags that need no value
_CONTROL_CHARACTERS = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


@dataclass(frozen=True)
class Directive:
    """One line of a configuration file.

    Attributes:
        origin: The file and line, as in `redis.conf:12`.
        name: The name as it is written, in lower case.
        follows_include: An included file has ended, and no other has begun since.
        source: The lines of `.env` or of an `env_file` that supply a part of the directive.
            Diagnostics name these lines instead of quoting the arguments.
        is_name_private: Whether the name is such a part.
    """

    origin: str
    name: str
    arguments: tuple[str, ...] = field(repr=False)
    follows_include: bool = False
    source: str = ""
    is_name_private: bool = False

    def __post_init__(self) -> None:
        """Learn the passwords. No server of the run gets them, but an application may read them."""
        if self.name == "user":
            learn(rule[1:] for rule in self.arguments[1:] if is_acl_password(rule))
        elif self.arguments:
            name = self.arguments[0] if self.name == "sentinel" else self.name
            if is_secret_name(name) and secrets_in_setting(name, self.arguments[-1]):
                learn(self.arguments[-1:])

    @property
    def line(self) -> str:
        words = (self.name, *self.arguments)
        return " ".join(
            w if re.fullmatch(r"[\w.-]+", w, re.A) else quote_argument(w) for w in words
        )

    @property
    def readable(self) -> str:
        """The same directive as `line`, with only the escapes that the server needs."""
        return " ".join(map(_quote_readably, (self.name, *self.arguments)))

    def error(self, reason: str) -> UsageError:
        is_located = not self.source or self.source in reason
        hint = "" if is_located else f" (with text from {self.source})"
        return UsageError(f"{self.origin}{hint}: {reason}")

    def shown(self, text: str, noun: str) -> str:
        """Return a text that may quote the arguments, or a `noun` for it if they may be secret."""
        return f"the {noun} from {self.source}" if self.source else text

    def shown_refusal(self, reason: str) -> str:
        """Return the reason for which a server refuses the directive, unless it may be secret."""
        return f"its reply may quote {self.source}, and is not shown" if self.source else reason

    def only_argument(self) -> str:
        if len(self.arguments) != 1 or "\0" in self.arguments[0]:
            raise self.error(f"{self.name} takes one argument; put a path with spaces in quotes")
        return self.arguments[0]


def is_compose_file(path: str | None) -> bool:
    return path is not None and path.lower().endswith((".yml", ".yaml"))


def quote_argument(text: str) -> str:
    """Return an argument of a directive, quoted and escaped for redis.conf."""
    digits = "".join(f"\\x{byte:02x}" for byte in text.encode(errors="surrogateescape"))
    return f'"{digits}"'


def _quote_readably(text: str) -> str:
    data = text.encode(errors="surrogateescape")
    escaped = re.sub(rb'[^ -~]|["\\]', lambda byte: b"\\x%02x" % byte[0][0], data)
    is_bare = escaped == data and re.fullmatch(rb"[^ '#][^ ']*", data)
    return text if is_bare else f'"{escaped.decode()}"'


def split_arguments(line: bytes) -> list[str] | None:
    """Split a line as the server does. Return None if its quotes are unbalanced."""
    line, position, arguments = line.lstrip(), 0, []
    while position < len(line):
        found = _ARGUMENT.match(line, position)
        if found is None:
            return None
        bare, double_quoted, single_quoted = found.groups(b"")
        argument = (
            bare + _ESCAPE.sub(_unescape, double_quoted) + single_quoted.replace(b"\\'", b"'")
        )
        arguments.append(argument.decode(errors="surrogateescape"))
        position = found.end()
    return arguments


def _unescape(escape: re.Match[bytes]) -> bytes:
    digits, character = escape.groups()
    return bytes([int(digits, 16)]) if digits else _CONTROL_CHARACTERS.get(character, character)


class ConfigReader:
    """Reads one configuration file and the files that it names. Methods raise `UsageError`.

    Args:
        findings: The list to which the reader appends its findings.

    Attributes:
        service: The service of a Compose file, whose volumes provide the files that it names.
        paths: The files that were read.
    """

    def __init__(self, findings: list[ConfigFinding] | None = None) -> None:
        self._findings = [] if findings is None else findings
        self.service: Service | None = None
        self.paths: list[str] = []
        self._inline: dict[str, Text] = {}  # the files within a Compose file, by their origin
        self._directory = ""  # the server's working directory, which `dir` changes at once
        self._bytes = self._files = 0
        self._follows_include = False

    def read(self, path: str, named_by: str, parents: Sequence[str] = ()) -> Iterator[Directive]:
        """Yield a file's directives, with those of its includes in their place."""
        real_path = os.path.realpath(path)
        if real_path in parents or len(parents) > MAX_INCLUDE_DEPTH:
            problem = "includes itself" if real_path in parents else "is nested too deeply"
            raise UsageError(f"{named_by}: {path} {problem}; remove this line")
        for origin, line in self._lines(path, named_by):
            words = split_arguments(line)
            if words is None:
                raise UsageError(f"{origin}: unbalanced quotes, or no space after a closing quote")
            if not words:
                continue
            directive = Directive(origin, words[0].lower(), tuple(words[1:]), self._follows_include)
            if path in self._inline:
                directive = self._traced(directive, [*map(self._inline[path].part, words)])
            if directive.name == "include":
                yield from self.include(directive, [*parents, real_path])
                continue
            if directive.name == "dir":
                self._directory = os.path.join(self._directory, directive.only_argument())
            yield directive

    def read_service(self, service: Service) -> Iterator[Directive]:
        """Yield the directives of a Compose service's server: those of its file, then its flags."""
        self.service = service
        words = list(service.arguments)
        if words and not words[0].startswith(("--", "${unset:")):
            inside = words.pop(0)
            mounted = service.host_path(inside)
            if (content := service.inline_file(inside)) is not None:
                self._inline[content.origin] = content
                mounted = content.origin
            elif mounted is None or not os.path.isfile(mounted):
                raise UsageError(
                    f"{inside.origin}: the server reads a file that no volume provides on this "
                    "machine; pass a copy of that file with --config, with the command's flags as "
                    "further lines"
                )
            yield from self.read(mounted, inside.origin)
        flags: list[list[Text]] = []  # the name and the arguments of each
        for word in words:
            # As in the server, the first value of a flag other than --save may begin with dashes.
            lacks_value = flags and len(flags[-1]) == 1 and flags[-1][0].lower() not in _SWITCHES
            if word.startswith("--") and not lacks_value:
                flags.append([*map(word.part, word.removeprefix("--").split() or [""])])
            elif word.startswith("${unset:") and not lacks_value:
                continue  # further flags that nothing supplies, as the service's findings say
            elif flags:
                flags[-1].append(word)
            else:
                raise UsageError(f"{word.origin}: expected a flag, such as --appendonly")
        for name, *values in flags:
            flag = Directive(name.origin, name.lower(), tuple(map(str, values)))
            flag = self._traced(flag, [name, *values])
            if flag.name == "include":
                yield from self.include(flag)
            elif flag.name != "sentinel" or flag.arguments:
                # The server gives a flag without a value the empty string.
                yield replace(flag, arguments=flag.arguments or ("",))

    def _traced(self, directive: Directive, words: Sequence[Text]) -> Directive:
        """Return a service's directive with the provenance of its words."""
        assert self.service is not None
        return replace(
            directive,
            source=self.service.source_of(words),
            is_name_private=bool(self.service.source_of(words[:1])),
        )

    def include(self, directive: Directive, parents: Sequence[str] = ()) -> Iterator[Directive]:
        """Yield the directives of the files that an `include` names."""
        self._follows_include = False
        for path in self._find(directive):
            yield from self.read(path, directive.origin, parents)
        self._follows_include = True

    def read_users(self, aclfile: Directive) -> Iterator[Directive]:
        """Yield the lines of an ACL file, in which quotes have no meaning."""
        for path in self._find(aclfile) if aclfile.only_argument() else ():
            for origin, line in self._lines(path, aclfile.origin):
                name, *arguments = filter(None, line.decode(errors="surrogateescape").split(" "))
                if name != "user":
                    raise UsageError(f"{origin}: each line of an ACL file must begin with `user`")
                yield Directive(origin, name, tuple(arguments))

    def _find(self, directive: Directive) -> list[str]:
        """Return the files that a directive names.

        The server's initial working directory is unknown, so a relative path that does not exist
        is also tried next to the directive's own file.
        """
        name = directive.only_argument()
        is_pattern = directive.name == "include" and glob.escape(name) != name
        path = os.path.join(self._directory, name)
        places = [(self._directory, name), (os.path.dirname(directive.origin), name)]
        if self.service is not None:  # this machine's file of that name is not the container's
            mounted = self.service.host_path(path)
            places = [] if mounted is None else [("", mounted)]
        for directory, each in places:
            pattern = each.replace("[^", "[!") if is_pattern else glob.escape(each)
            if found := glob.glob(os.path.join(glob.escape(directory), pattern)):
                if self.service is not None and any(map(os.path.isdir, found)):
                    raise directive.error(f"{directive.name} names a directory; name a file")
                return sorted(found)
        # An absolute path may exist only in a container. A relative one is probably a mistake.
        if not is_pattern and not os.path.isabs(path) and self.service is None:
            return [path]
        is_setting = directive.name == "include"
        self._findings.append(
            ConfigFinding(
                kind=Kind.MISSING_FILE,
                origin=directive.origin,
                text=f"no file matches {directive.shown(name, 'path')}, so the run lacks its "
                f"{'settings' if is_setting else 'users'}; if your servers have it, name a copy",
                effect=Effect.REPAIR if is_setting and not is_pattern else Effect.REMARK,
            )
        )
        return []

    def content(self, path: str, named_by: str) -> bytes:
        """Return the bytes of a file."""
        if path in self._inline:
            return self._inline[path].encode(errors="surrogateescape")
        self.paths.append(path)
        # A pipe could block, and would be empty when a later run reads it again.
        if os.path.exists(path) and not os.path.isfile(path) and path != os.devnull:
            raise UsageError(f"{named_by}: {path} is not a regular file")
        try:
            content = read_bounded(path)
        except OSError as e:
            raise UsageError(
                f"{named_by}: cannot read {path}: {e.strerror}; name a readable copy of the file"
            ) from e
        self._bytes += len(content)
        self._files += 1
        if self._bytes > MAX_BYTES or self._files > MAX_FILES:
            raise UsageError(
                f"{named_by}: with {path}, the configuration exceeds {MAX_BYTES >> 20} MiB or "
                f"{MAX_FILES} files"
            )
        return content

    def _lines(self, path: str, named_by: str) -> Iterator[tuple[str, bytes]]:
        """Yield the origin and text of each line, except comments and empty lines."""
        for number, raw_line in enumerate(self.content(path, named_by).split(b"\n"), 1):
            line = raw_line.strip(b" \t\r")
            if b"\0" in line or line.startswith(b"\xef\xbb\xbf"):
                raise UsageError(
                    f"{path}:{number}: servers cannot read a byte order mark or a null byte; save "
                    "the file as UTF-8 without a BOM"
                )
            if b"\r" in line:
                raise UsageError(
                    f"{path}:{number}: a carriage return does not end a line; use LF or CRLF"
                )
            if line and not line.startswith(b"#"):
                yield f"{path}:{number}", line

"""What the configurations of servers and of Sentinels have in common."""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import SET_BY_HARNESS, SET_BY_OPTION, Replacement, Setting
from harness.history.schema.config_findings import ConfigFinding, Kind
from targets.replicated.config.directives import (
    canonical_name,
    is_optional,
    replacement_reason,
    require_harmless,
    shown_name,
)
from targets.replicated.config.syntax import ConfigReader, Directive
from targets.replicated.config.trial import refused_directives

if TYPE_CHECKING:
    from targets.replicated.config.compose.member import Member

REPLACED_PASSWORD = "{{password}}"  # every run has its own login


class Config:
    """The settings of one kind of process.

    Attributes:
        path: The user's file, if there is one.
        member: The service that the settings come from, if that file is a Compose file.
        kept: The directives of that file that the processes receive.
        settings: The value and origin of each configured setting, by canonical name.
        directives: The file's last directive of each canonical name, even if it was replaced.
        renamed_commands: Each ignored `rename-command`, by the command's name.
        has_inline_users: Whether the file has `user` lines, apart from those of its ACL file.
        is_protected_by_default: Whether protected mode is on unless the file turns it off.
    """

    def __init__(self, path: str | None, member: Member | None = None) -> None:
        self.path, self.member = path, member
        self.has_inline_users = self.is_protected_by_default = False
        self.kept: list[Directive] = []
        self.replacements: list[Replacement] = []
        self.findings: list[ConfigFinding] = []
        self.directives: dict[str, Directive] = {}
        self.renamed_commands: dict[str, Directive] = {}
        self.settings: dict[str, Setting] = {}

    @property
    def origin(self) -> str:
        """Where the settings are defined: the user's file, or the line of their service."""
        return self.member.service.origin if self.member else self.path or ""

    @property
    def label(self) -> str:
        return f"the service {self.member.service.name}" if self.member else self.path or ""

    def value(self, name: str) -> str | None:
        """Return the value of a setting, or None if it has the server's default."""
        return self.settings[name].value if name in self.settings else None

    def with_value(self, name: str) -> Directive | None:
        """Return the file's last directive of a name, unless its value is empty."""
        directive = self.directives.get(name)
        return directive if directive is not None and any(directive.arguments[-1:]) else None

    def number(self, name: str, default: int) -> int:
        """Return a numeric setting. A malformed value is left for the server to refuse."""
        text = self.value(name) or ""
        return int(text) if text.isdecimal() and len(text) < 20 else default

    def list_forced(self, names: Iterable[str]) -> None:
        """Add the settings that the harness sets, although the file omits them, to the list."""
        known = {canonical_name(each.name) for each in self.replacements}
        known.update(name for name, each in self.settings.items() if each.origin == SET_BY_OPTION)
        for name in names if self.path is not None else ():
            if canonical_name(name) not in known:
                reason = replacement_reason(name) or "the run needs it"
                self.replacements.append(
                    Replacement(name, SET_BY_HARNESS, f"not in {self.path}; {reason}")
                )

    @contextlib.contextmanager
    def locating_refusals(self) -> Iterator[None]:
        """Turn a failed start whose log quotes a directive into an error about the user's line."""
        try:
            yield
        except (EnvironmentFailed, UsageError) as e:
            for directive in self.kept:
                if reason := str(e).partition(f">>> '{directive.line}'")[2].strip(" |\n"):
                    raise directive.error(
                        f"the server refuses {shown_name(directive)}: "
                        f"{directive.shown_refusal(reason)}; correct this line, or "
                        "pass the server version that the file is for with --binary"
                    ) from e
            raise

    def omit_unsupported(self, binary: Path, version: str) -> None:
        """Replace the directives that a build refuses, if they do not affect safety."""
        optional = [each for each in self.kept if is_optional(each.name)]
        for directive, reason in refused_directives(binary, optional):
            self._omit(directive, reason)
            self._report(
                Kind.UNSUPPORTED_SETTING,
                directive.origin,
                f"this build of {version} refuses {shown_name(directive)}, which does not affect "
                "safety, so the harness omits it",
            )

    def _omit(self, directive: Directive, refusal: str) -> None:
        self.kept.remove(directive)
        self.settings.pop(canonical_name(directive.name), None)
        self._replace(directive, f"the server refuses it: {refusal}")

    def _directives_of(self, path: str, option: str, reader: ConfigReader) -> list[Directive]:
        if self.member is None:
            return list(reader.read(path, option))
        if self.member.error is not None:
            raise self.member.error
        reader.service = self.member.service
        self.findings += self.member.findings
        return list(self.member.directives)

    def _report(self, kind: Kind, origin: str, text: str) -> None:
        self.findings.append(ConfigFinding(kind=kind, origin=origin, text=text))

    def _set(self, name: str, value: str, origin: str) -> None:
        name = canonical_name(name)
        self.settings[name] = Setting(name, value, origin)

    def _replace(self, directive: Directive, reason: str) -> None:
        self.replacements.append(Replacement(shown_name(directive), directive.origin, reason))

    def _keep_or_replace(self, directive: Directive) -> None:
        if reason := replacement_reason(directive.name):
            self._replace(directive, reason)
        else:
            require_harmless(directive)
            self.kept.append(directive)
            value = " ".join(directive.arguments)
            if directive.name == "save" and value and (earlier := self.value("save")):
                value = f"{earlier} {value}"
            self._set(directive.name, value, directive.origin)


def hash_of_files(*configs: Config) -> str:
    """Return a hash of the directives that the processes receive; empty if there are none."""
    text = "".join(f"{each.line}\n" for config in configs for each in config.kept)
    return hashlib.sha256(text.encode()).hexdigest() if text else ""

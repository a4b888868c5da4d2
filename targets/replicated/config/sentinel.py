"""The settings of Sentinels: the harness's defaults or --sentinel-config, and then --option."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from harness.errors import UsageError
from harness.history.record import SET_BY_HARNESS, SET_BY_OPTION
from harness.history.schema.config_findings import Kind
from targets.replicated.config.base import REPLACED_PASSWORD, Config
from targets.replicated.config.directives import (
    ADDRESS,
    COMMAND_NAME,
    LOGIN,
    PEER,
    canonical_name,
    require_well_formed,
)
from targets.replicated.config.other_kinds import refuse_other_kind
from targets.replicated.config.syntax import ConfigReader, Directive, is_compose_file

if TYPE_CHECKING:
    from targets.replicated.config.compose.member import Member

PRIMARY_NAME = "s1"  # the primary's name in the Sentinels, equal to the shard's name
SERVER_DEFAULTS = {"down-after-milliseconds": 30_000, "failover-timeout": 180_000}
DEFAULT_SENTINELS = 3
MAX_IMPLIED_SENTINELS = 15  # a larger quorum is more likely a mistake
_KEPT = (*SERVER_DEFAULTS, "parallel-syncs", "master-reboot-down-after-period")
_REPLACED = {
    "announce-(ip|port|hostnames)|resolve-hostnames": ADDRESS,
    "monitor|known-(replica|sentinel)|myid|(current|config|leader)-epoch": PEER,
    "(auth|sentinel)-(user|pass)": LOGIN,
    "(notification|client-reconfig)-script|deny-scripts-reconfig": "the run executes no scripts",
    "rename-command": COMMAND_NAME,
}


class SentinelConfig(Config):
    """The settings of all Sentinels, for the file's first monitored primary. Raises `UsageError`.

    Args:
        defaults: The harness's value of each option. With a file, Sentinel's own timeouts apply.
        given: The values from --option.
        member: The service to read, if the file is a Compose file.

    Attributes:
        options: The resulting value of each option.
    """

    def __init__(
        self,
        path: str | None,
        defaults: Mapping[str, int],
        given: Mapping[str, int],
        member: Member | None = None,
    ) -> None:
        super().__init__(path, member)
        for name, value in defaults.items():
            if path is None or name not in SERVER_DEFAULTS:
                self._set(name, str(value), SET_BY_HARNESS)
        if path is not None:
            self._read(path)
            if "sentinels" not in given and "quorum" not in given:
                self._add_sentinels_for_quorum()
        for name, value in given.items():
            self._set(name, str(value), SET_BY_OPTION)
        self.options = {name: self.number(name, SERVER_DEFAULTS.get(name, 0)) for name in defaults}

    def effective_text(self) -> str:
        """Return a file without secrets that gives the Sentinels the same settings."""
        lines = [f"sentinel monitor {PRIMARY_NAME} 127.0.0.1 6379 {self.options['quorum']}"]
        lines += [each.readable for each in self.kept]
        if "sentinel auth-pass" in self.directives:
            lines.append(f"sentinel auth-pass {PRIMARY_NAME} {REPLACED_PASSWORD}")
        return "".join(f"{line}\n" for line in lines)

    def require_reachable_quorum(self) -> None:
        """Raise `UsageError` if there are too few Sentinels for the quorum."""
        origin, count = self.settings["quorum"].origin, self.options["sentinels"]
        if self.options["quorum"] > count:
            where = "--option" if origin in (SET_BY_HARNESS, SET_BY_OPTION) else f"{origin}: the"
            raise UsageError(
                f"{where} quorum cannot exceed the number of Sentinels ({count}); set their "
                "number with --option sentinels=N"
            )

    def _add_sentinels_for_quorum(self) -> None:
        """Start the number of Sentinels of which the file's quorum is a majority.

        With fewer, the loss of the primary's host leaves no quorum, so no failover could be tested.
        """
        quorum = self.number("quorum", 0)
        count = 2 * quorum - 1
        if self.number("sentinels", 0) < count <= MAX_IMPLIED_SENTINELS:
            self._set("sentinels", str(count), SET_BY_HARNESS)
            text = (
                f"the harness starts {count} Sentinels, of which the quorum {quorum} is a "
                "majority; if you have another number, pass it with --option sentinels=N"
            )
            self._report(Kind.ASSUMPTION, self.settings["quorum"].origin, text)

    def _read(self, path: str) -> None:
        directives = self._directives_of(path, "--sentinel-config", ConfigReader(self.findings))
        for directive in directives:
            require_well_formed(directive)
        own = [each for each in directives if each.name == "sentinel"]
        # Sentinel applies `monitor` first, wherever it is in the file.
        monitors = [each for each in own if each.arguments[0].lower() == "monitor"]
        for monitor in reversed(monitors):
            self._set("quorum", _final_number(monitor, "NAME HOST PORT QUORUM"), monitor.origin)
        # Start-up scripts often add `monitor`, so the other lines may have to name the primary.
        naming = monitors or [each for each in own if canonical_name(each.arguments[0]) in _KEPT]
        primaries = [name for each in naming for name in each.arguments[1:2]]
        for directive in directives:
            self.directives[directive.name] = directive
            if directive.name == "sentinel":
                self._add(directive, primaries)
            elif directive.name in ("user", "aclfile"):
                self._replace(directive, LOGIN)
            elif directive.name == "rename-command":
                self._replace(directive, COMMAND_NAME)
            else:
                self._keep_or_replace(directive)
        if not monitors:
            text = "the file has no `sentinel monitor` line, so it sets no quorum"
            self._report(Kind.ASSUMPTION, self.origin, text)

    def _add(self, directive: Directive, primaries: list[str]) -> None:
        written, *arguments = directive.arguments
        name = canonical_name(written)
        listed = replace(directive, name=f"sentinel {written.lower()}")
        if arguments[:1] == primaries[:1] or not primaries or len(arguments) == 1:
            self.directives[listed.name] = directive
            if name == "rename-command" and len(arguments) == 3:
                self.renamed_commands[arguments[1].upper()] = directive
        for names, reason in _REPLACED.items():
            if re.fullmatch(names, name):
                self._replace(listed, reason)
                return
        if name not in _KEPT:
            raise directive.error("unknown Sentinel directive; correct or remove this line")
        value = _final_number(directive, "NAME NUMBER", least=int(name in SERVER_DEFAULTS))
        if arguments[0] not in primaries:
            raise directive.error("no `sentinel monitor` line has this primary's name; add one")
        if arguments[0] == primaries[0]:
            self.kept.append(replace(directive, arguments=(written, PRIMARY_NAME, value)))
            self._set(name, value, directive.origin)
        else:
            self._replace(listed, "the run tests only the first monitored primary")


def read_sentinel_config(
    path: str | None, servers: str | None, defaults: Mapping[str, int], given: Mapping[str, int]
) -> SentinelConfig:
    """Return the settings of --sentinel-config, or else of the Sentinels in a Compose file.

    `servers` is the file of --config. Raises `UsageError`.
    """
    if not is_compose_file(file := path or servers):
        if path is not None:
            content = ConfigReader().content(path, "--sentinel-config")
            refuse_other_kind(path, content.decode(errors="replace"))
        return SentinelConfig(path, defaults, given)
    from targets.replicated.config.compose.deployment import read_deployment

    for member in read_deployment(file or "").sentinels:
        with contextlib.suppress(UsageError):  # the review names this service, with the reason
            return SentinelConfig(file, defaults, given, member)
    return SentinelConfig(None, defaults, given)


def _final_number(directive: Directive, usage: str, least: int = 1) -> str:
    """Return the last argument of a `sentinel` directive. Raises `UsageError`."""
    name, *arguments = directive.arguments
    is_complete = len(arguments) == len(usage.split())
    if (
        not (is_complete and re.fullmatch("[0-9]{1,9}", arguments[-1]))
        or int(arguments[-1]) < least
    ):
        raise directive.error(
            f"expected `sentinel {name} {usage}`, ending in a whole number of at least {least}"
        )
    return arguments[-1]

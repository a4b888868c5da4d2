"""A service of a Compose file that runs a server or a Sentinel."""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final, Literal

from harness.errors import UsageError
from harness.history.schema.config_findings import ConfigFinding
from targets.replicated.config.compose.service import Service
from targets.replicated.config.compose.unread_parts import (
    settings_advice,
)
from targets.replicated.config.directives import canonical_name
from targets.replicated.config.syntax import Directive

Role = Literal["primary", "replica", "sentinel"]
_SENTINEL_ADVICE: Final = "pass its settings with --sentinel-config"


@dataclass(kw_only=True, eq=False)
class Member:
    """A service that runs a server or a Sentinel.

    Attributes:
        directives: Those of its file, and then its flags.
        error: Why its directives could not be read.
    """

    service: Service
    role: Role
    directives: list[Directive] = field(default_factory=list)
    findings: list[ConfigFinding] = field(default_factory=list)
    error: UsageError | None = None

    def value(self, name: str) -> str:
        """Return the last value of a directive; empty if the service does not set it."""
        found = [each for each in self.directives if each.name == name]
        return " ".join(found[-1].arguments) if found else ""

    @property
    def is_cluster_node(self) -> bool:
        return self.value("cluster-enabled").lower() == "yes"

    def refusal(self, reason: object) -> UsageError:
        """Return the error about an image, a Dockerfile or a script that hides the settings."""
        conjunction = "or " if "; " in str(reason) else ""
        return UsageError(f"{reason}; {conjunction}{self.advice}")

    @property
    def advice(self) -> str:
        return _SENTINEL_ADVICE if self.role == "sentinel" else settings_advice(self.service.name)

    @property
    def upstream(self) -> Directive | None:
        """The directive that names the primary of a replica, or that a Sentinel monitors."""
        if self.role == "sentinel":
            return next(filter(_is_monitor, self.directives), None)
        found = [each for each in self.directives if canonical_name(each.name) == "replicaof"]
        return found[-1] if found and " ".join(found[-1].arguments).lower() != "no one" else None

    @property
    def upstream_address(self) -> list[str]:
        """The host and port of `upstream`."""
        words = " ".join(self.upstream.arguments).split() if self.upstream else []
        return words[2:4] if self.role == "sentinel" else words

    def omit_primaries(self, hosts: Collection[str]) -> None:
        """Drop a Sentinel's lines about the primaries at `hosts`, if it also monitors another."""
        monitors = [each.arguments for each in self.directives if _is_monitor(each)]
        names = {each[1] for each in monitors if len(each) > 2 and each[2] in hosts}
        if len(names) < len(monitors):
            self.directives = [
                each
                for each in self.directives
                if each.name != "sentinel" or names.isdisjoint(each.arguments[1:2])
            ]


def _is_monitor(directive: Directive) -> bool:
    return directive.name == "sentinel" and "".join(directive.arguments[:1]).lower() == "monitor"

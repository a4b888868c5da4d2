"""Assigns the services of a Compose file their roles: primary, replica or Sentinel."""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from harness.errors import UsageError
from harness.history.config_findings import ConfigFinding
from harness.history.sentences import join_with_and
from targets.replicated.config.compose.project import ADVICE, Project
from targets.replicated.config.compose.service import Service
from targets.replicated.config.compose.unread_parts import remark, unread_commands, unread_files
from targets.replicated.config.directives import canonical_name
from targets.replicated.config.syntax import ConfigReader, Directive

Role = Literal["primary", "replica", "sentinel"]
# A service that the harness cannot read has the role that its name suggests.
_ROLE_BY_NAME: Final[dict[Role, str]] = {
    "sentinel": r"sentinel",
    "replica": r"(redis|valkey).*(replica|slave)|^(replica|slave)[-_\d]*$",
}
_OTHER_PROGRAMS: Final = (
    r"exporter|insight|commander|proxy|postgres|mysql|mongo|dashboard|demo|client|admin"
    r"|\b(ui|web|app|api)\b"
)


@dataclass(kw_only=True)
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


@dataclass(frozen=True, kw_only=True)
class Deployment:
    """The first primary of a Compose file, with its replicas and Sentinels.

    Attributes:
        other_primaries: The services of the file's other primaries, or of a cluster's other nodes.
        is_complete: Whether the project can have no further servers.
    """

    primary: Member
    replicas: Sequence[Member]
    sentinels: Sequence[Member]
    other_primaries: Sequence[Member]
    is_complete: bool


def read_deployment(path: str) -> Deployment:
    """Return the deployment of a Compose file. Raises `UsageError`."""
    project = Project(path)
    found = [_member(Service(project, name)) for name in project.services]
    members = [each for each in found if each is not None]
    members = [each for each in members if each.service.is_active] or members
    primaries = [each for each in members if each.role == "primary"]
    if not primaries:
        advice = "save the server's settings as a redis.conf, and pass that file"
        advice = f"if it is merged with other files, {ADVICE}; otherwise {advice}"
        raise UsageError(
            f"{path} has no Compose service that runs a Redis or Valkey primary; {advice}"
        )
    primary, *others = primaries
    if primary.error is not None:
        raise primary.error
    foreign = {name for each in others for name in each.service.host_names}
    for each in members:
        each.omit_primaries(foreign)
    members = [each for each in members if foreign.isdisjoint(each.upstream_address[:1])]
    text = f"the harness tests the service {primary.service.name}"
    if len(project.files) > 1:
        text += f", with {join_with_and(project.files[1:])}"
    if others:
        text += f", but not {', '.join(each.service.name for each in others)}"
    primary.findings[:0] = [remark(primary.service.origin, text)]
    primary.findings += unread_files(project, primary.service.name)
    for name in (each for each in project.services if each != primary.service.name):
        commands = Service(project, name).commands_and_scripts()
        primary.findings += unread_commands(name, commands, primary.service.host_names)
    # A script may turn another primary into a replica, and `include` may add services.
    has_unknown_roles = any(each.error or each.service.has_script for each in others)
    is_complete = not has_unknown_roles and "include" not in project.top
    return Deployment(
        primary=primary,
        replicas=[each for each in members if each.role == "replica"],
        sentinels=[each for each in members if each.role == "sentinel"],
        other_primaries=others,
        is_complete=is_complete,
    )


def _member(service: Service) -> Member | None:
    label = f"{service.name} {service.image}".lower()
    roles = (
        r for r, name in _ROLE_BY_NAME.items() if any(re.search(name, w) for w in label.split())
    )
    member = Member(service=service, role=next(roles, "primary"))
    unknown = f"{service.origin}: the file does not show how {service.name} starts its server"
    if not service.may_run_server:
        member.error = UsageError(unknown)
        is_server = "build" in service.keys or re.search("redis|valkey", service.image)
        is_tool = re.search(_OTHER_PROGRAMS, label)
        return member if member.role != "primary" and is_server and not is_tool else None
    reader = ConfigReader(member.findings)
    try:
        service.start()
        if not service.program:
            if service.runs_client:
                return None
            raise UsageError(f"{unknown}; save its settings as a redis.conf, and pass that file")
        is_sentinel = service.program.endswith("sentinel") or "--sentinel" in service.arguments
        if is_sentinel or {"--replicaof", "--slaveof"} & {*" ".join(service.arguments).split()}:
            member.role = "sentinel" if is_sentinel else "replica"
        member.directives = list(reader.read_service(service))
        if not is_sentinel and (member.upstream or not service.has_script):
            member.role = "replica" if member.upstream else "primary"
        member.findings += _unread_files(service, reader.paths)
    except UsageError as e:
        member.error = e
        if re.fullmatch("slave|replica", service.variable("REDIS_REPLICATION_MODE")):
            member.role = "replica"
    member.findings += service.findings
    return member


def _unread_files(service: Service, read: Sequence[str]) -> Iterator[ConfigFinding]:
    """Yield a finding for each mounted configuration that no argument leads the server to."""
    for target, mount in service.mounts.items():
        if mount.kind != "bind" or any(each.startswith(mount.source) for each in read):
            continue
        inside = glob.iglob(os.path.join(glob.escape(mount.source), "*.conf"))
        if not service.has_script and (target.endswith(".conf") or any(inside)):
            text = f"the server does not read {target}, because `command` does not name it"
            yield remark(mount.origin, text)

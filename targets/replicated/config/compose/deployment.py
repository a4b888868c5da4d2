"""Assigns the services of a Compose file their roles: primary, replica or Sentinel."""

import glob
import os
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.errors import UsageError
from harness.history.schema.config_findings import ConfigFinding, Kind
from harness.wording.sentences import join_with_and
from targets.replicated.config.compose.member import Member, Role
from targets.replicated.config.compose.project import ADVICE, Project, items, text_of
from targets.replicated.config.compose.service import Service
from targets.replicated.config.compose.shared_files import shared_files
from targets.replicated.config.compose.unread_parts import (
    dockerfile,
    flatten,
    remark,
    settings_advice,
    unread_commands,
    unread_files,
)
from targets.replicated.config.syntax import ConfigReader

# A service that the harness cannot read has the role that its name suggests.
_ROLE_BY_NAME: Final[dict[Role, str]] = {
    "sentinel": r"sentinel",
    "replica": r"(redis|valkey).*(replica|slave)|^(replica|slave)[-_\d]*$",
}
_OTHER_PROGRAMS: Final = (
    r"exporter|insight|commander|proxy|postgres|mysql|mongo|dashboard|demo|client|admin"
    r"|\b(ui|web|app|api)\b"
)
_CREATES_CLUSTER: Final = re.compile(r"(?i)--cluster\s+create\b|\bcluster\s+addslots")


class ClusterCreation(NamedTuple):
    """How the file's commands form a cluster.

    Attributes:
        replicas: The number for each shard; None if the commands do not show it.
        is_cut: Whether Compose cuts off every such command.
    """

    replicas: int | None
    is_cut: bool


@dataclass(frozen=True, kw_only=True)
class Deployment:
    """The first primary of a Compose file, with its replicas and Sentinels.

    Attributes:
        other_primaries: The services of the file's other primaries, or of a cluster's other nodes.
        is_complete: Whether the project can have no further servers.
        has_includes: Whether files that the harness does not read may add services.
        inactive: The servers and Sentinels that `docker compose up` does not start, as a phrase.
    """

    primary: Member
    replicas: Sequence[Member]
    sentinels: Sequence[Member]
    other_primaries: Sequence[Member]
    is_complete: bool
    has_includes: bool
    inactive: str
    creation: ClusterCreation


def read_deployment(path: str) -> Deployment:
    """Return the deployment of a Compose file. Raises `UsageError`."""
    project = Project(path)
    services = [Service(project, name) for name in project.services]
    found = [each for each in map(_member, services) if each is not None]
    members = [each for each in found if each.service.is_active] or found
    inactive = _describe_inactive([each for each in found if each not in members])
    followed = {host for each in members for host in each.upstream_address[:1]}
    # A service that only resembles a server comes last, unless a replica or Sentinel names it.
    primaries = sorted(
        (each for each in members if each.role == "primary"),
        key=lambda each: not followed & each.service.host_names and _may_be_tool(each, members),
    )
    if not primaries:
        for service in services:
            if service.is_active and not service.may_run_server and followed & service.host_names:
                raise Member(service=service, role="primary").refusal(_hidden_start(service))
        subject = "active Compose service" if inactive else "Compose service"
        raise UsageError(
            f"{path} has no {subject} that the harness recognizes as a Redis or Valkey primary"
            f"{inactive}; if it is merged with other files, {ADVICE}; otherwise {settings_advice()}"
        )
    primary, *others = primaries
    if primary.error is not None:
        raise primary.error
    # An unreadable service with a server's image may be only a tool, such as a backup job.
    servers = [
        each
        for each in members
        if each.role == "replica" or (each.role == "primary" and each.service.program)
    ]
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
    replicas = [each for each in members if each.role == "replica"]
    nodes = [each for each in others if primary.is_cluster_node and each.is_cluster_node]
    for each in primary, *nodes, *replicas:
        # A replica's findings do not apply to a single server.
        findings = (each if each.role == "replica" else primary).findings
        if all(finding.kind != Kind.SHARED_DIRECTORY for finding in primary.findings):
            findings += shared_files(project, each, servers)
    primary.findings += _commands_of_others(project, [primary, *nodes], () if nodes else foreign)
    for each in replicas:
        sent = _commands_of_others(project, [each], foreign | primary.service.host_names)
        reported = {old.origin for old in primary.findings if old.kind == Kind.UNREAD_PART}
        each.findings += (new for new in sent if new.origin not in reported)
    # A script may turn another primary into a replica, and `include` may add services.
    has_unknown_roles = any(
        each.service.may_run_server and (each.error or each.service.has_script) for each in others
    )
    return Deployment(
        primary=primary,
        replicas=replicas,
        sentinels=[each for each in members if each.role == "sentinel"],
        other_primaries=others,
        is_complete=not has_unknown_roles and "include" not in project.top,
        has_includes="include" in project.top,
        inactive=inactive,
        creation=_cluster_creation(project),
    )


def _may_be_tool(member: Member, members: Sequence[Member]) -> bool:
    """Return whether a service shows no server, and has an unknown image or names a server."""
    service = member.service
    hosts = {name for each in members if each.service.program for name in each.service.host_names}
    words = re.findall(r"[\w.-]+", service.commands_and_scripts())
    return not service.may_run_server or (not service.program and not hosts.isdisjoint(words))


def _describe_inactive(members: Sequence[Member]) -> str:
    if not members:
        return ""
    names = join_with_and([each.service.name for each in members])
    text = f", apart from the inactive service{'s' * (len(members) > 1)} {names}"
    profiles = {
        "PROFILE" if each.service.source_of([name]) else name
        for each in members
        if each.service.count
        for name in map(text_of, items(each.service.keys.get("profiles"))[:1])
    }
    return f"{text} (set COMPOSE_PROFILES={','.join(sorted(profiles))})" if profiles else text


def _commands_of_others(
    project: Project, servers: Sequence[Member], unrelated_hosts: Collection[str]
) -> Iterator[ConfigFinding]:
    """Yield a finding for each other service that can reach `servers`, and changes a server."""
    hosts = "|".join(re.escape(name) for each in servers for name in each.service.host_names)
    for name in (each for each in project.services if each != servers[0].service.name):
        sender = Service(project, name)
        contents = sender.commands_and_scripts()
        variables = flatten(sender.keys.get("environment")) if "$" in contents else ""
        names_server = re.search(rf"(?<![\w-])({hosts})(?![\w-])", f"{contents} {variables}")
        if names_server or not sender.has_own_network:
            yield from unread_commands(name, contents, unrelated_hosts, servers[0].advice)


def _cluster_creation(project: Project) -> ClusterCreation:
    services = [Service(project, name) for name in project.services]
    text = "\n".join(
        each.with_variables(
            f"{each.commands_and_scripts()}\n{flatten(each.keys.get('healthcheck'))}\n"
            f"{flatten(each.keys.get('post_start'))}\n{flatten(each.keys.get('environment'))}"
        )
        for each in services
    )
    text = re.sub(r"(?m)^[ \t]*#.*|\\\n", " ", text)
    creates = len(_CREATES_CLUSTER.findall(text))
    lost = sum(len(_CREATES_CLUSTER.findall(each.cut_off_text())) for each in services)
    is_cut = 0 < creates <= lost
    adds_replicas = r"(?i)--cluster-(slave|replica)(?![\w-])|\bcluster\W+replicate\b"
    values = re.findall(r"""(?i)--cluster-replicas\s++['"]?(\d{1,4}\b)?""", text)
    if not creates or not all(values) or re.search(adds_replicas, text):
        return ClusterCreation(None, is_cut)
    # Without --cluster-replicas, `redis-cli --cluster create` makes every node a primary.
    return ClusterCreation(min(filter(None, map(int, values)), default=0), is_cut)


def _member(service: Service) -> Member | None:
    label = f"{service.name} {service.image}".lower()
    roles = (
        r for r, name in _ROLE_BY_NAME.items() if any(re.search(name, w) for w in label.split())
    )
    member = Member(service=service, role=next(roles, "primary"))
    if not service.may_run_server:
        member.error = member.refusal(_hidden_start(service))
        if member.role == "primary":
            is_server = _resembles_server(service)
        else:
            is_server = "build" in service.keys or bool(re.search("redis|valkey", service.image))
        return member if is_server and not re.search(_OTHER_PROGRAMS, label) else None
    reader, is_started = ConfigReader(member.findings), False
    try:
        service.start()
        is_started = True
        if not service.program:
            if service.runs_client or _only_waits(service):
                return None
            raise UsageError(_hidden_start(service))
        is_sentinel = service.program.endswith("sentinel") or "--sentinel" in service.arguments
        if is_sentinel or {"--replicaof", "--slaveof"} & {*" ".join(service.arguments).split()}:
            member.role = "sentinel" if is_sentinel else "replica"
        member.directives = list(reader.read_service(service))
        if not is_sentinel and (member.upstream or not service.has_script):
            member.role = "replica" if member.upstream else "primary"
        member.findings += _unread_files(service, reader.paths)
    except UsageError as e:
        # A mistake in a command or a mounted file has its own remedy, after a semicolon.
        is_mistake = bool(reader.paths) if is_started else "; " in str(e)
        member.error = e if is_mistake else member.refusal(e)
        if re.fullmatch("slave|replica", service.variable("REDIS_REPLICATION_MODE")):
            member.role = "replica"
    member.findings += (
        replace(each, text=each.text.replace(settings_advice(), member.advice))
        for each in service.findings
    )
    return member


def _resembles_server(service: Service) -> bool:
    """Return whether an unknown image, or a Dockerfile, probably runs a server."""
    if service.runs_client:
        return False
    built = dockerfile(service.keys["build"]) if "build" in service.keys else ""
    if built:
        pattern = r"(?im)^\s*FROM\s+(--\S+\s+)?\S*(redis|valkey)|\b(redis|valkey)-server\b"
        return re.search(pattern, built) is not None or service.name in ("redis", "valkey")
    return re.search("redis|valkey", f"{service.image} {service.name}".lower()) is not None


def _only_waits(service: Service) -> bool:
    """Return whether a service that starts no server has only harmless statements."""
    command = " ".join([*service.words_of("entrypoint"), *service.words_of("command")])
    is_understood = service.has_script or re.match(r"(\S*sh -c )?(sleep|tail) ", command)
    return bool(is_understood) and not service.findings


def _hidden_start(service: Service) -> str:
    if "bitnami" in service.image:
        cause = "its image generates its configuration"
    elif service.findings:
        cause = "the harness cannot follow its script"
    elif "build" in service.keys:
        cause = "the harness does not interpret its Dockerfile"
    elif service.is_official:
        cause = "its command is a program that the harness cannot read"
    else:
        cause = "the harness does not know its image"
    unknown = f"the file does not show how {service.name} starts its server"
    return f"{service.origin}: {unknown}, because {cause}"


def _unread_files(service: Service, read: Sequence[str]) -> Iterator[ConfigFinding]:
    """Yield a finding for each mounted configuration that no argument leads the server to."""
    for target, mount in service.mounts.items():
        if mount.kind != "bind" or any(each.startswith(mount.source) for each in read):
            continue
        inside = glob.iglob(os.path.join(glob.escape(mount.source), "*.conf"))
        if not service.has_script and (target.endswith(".conf") or any(inside)):
            shown = target if service.is_written(target) else "this mount"
            text = f"the server does not read {shown}, because `command` does not name it"
            yield remark(mount.origin, text)

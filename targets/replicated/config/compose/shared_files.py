"""Finds the servers of a Compose file whose data files are the same files on the host."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.inputs.safe_steps import safe_steps
from targets.replicated.config.compose.project import (
    Mount,
    Project,
    Text,
    host_path,
    items,
    mapping,
    text_of,
)
from targets.replicated.config.compose.service import DATA_DIRECTORY
from targets.replicated.config.directives import is_placeholder

if TYPE_CHECKING:
    from targets.replicated.config.compose.member import Member

_CHANGES_DIRECTORY: Final = re.compile(r"\bcd +(?!/data/?(?![\w/$]))")
_NAMES_HOST: Final = re.compile(r"\s*node\.(id|hostname)\s*==")


class _Volume(NamedTuple):
    """The storage behind a mount.

    Attributes:
        path: A path on the host, or a made-up path that identifies a volume.
        owner: For an anonymous volume, the service of which each container has its own.
    """

    path: str
    owner: str
    is_read_only: bool
    origin: str


class _DataFile(NamedTuple):
    """A file that a server writes to a volume.

    Attributes:
        is_certain: False if a script or a variable may give each container another path.
    """

    description: str
    path: str
    volume: _Volume
    is_certain: bool


def shared_files(
    project: Project, member: Member, servers: Sequence[Member]
) -> Iterator[ConfigFinding]:
    """Yield a finding if `member` shares a data file with one of `servers`, or with its copies."""
    name = member.service.name
    own = {each.path: each for each in _data_files(project, member)}
    for other in servers if own else ():
        for theirs in _data_files(project, other):
            if (file := own.get(theirs.path)) is None:
                continue
            if other is not member:
                subject = f"the services {name} and {other.service.name}"
            elif member.service.count > 1 and file.volume.owner != name:
                subject = f"the containers of the service {name}"
            else:
                continue
            is_certain = file.is_certain and theirs.is_certain and not _may_run_apart(member, other)
            verb = "share" if is_certain and not (member.error or other.error) else "may share"
            yield ConfigFinding(
                kind=Kind.SHARED_DIRECTORY,
                origin=file.volume.origin,
                text=f"{subject} {verb} a data directory, where each overwrites the other's "
                f"{file.description}, but the run's servers have separate directories; give each "
                f"server its own volume; {safe_steps({'dir': ''})}",
                effect=Effect.UNDECIDED if is_certain else Effect.REPAIR,
            )
            return


def _may_run_apart(member: Member, other: Member) -> bool:
    """Return whether the placements of two servers allow a swarm to use different hosts."""
    ours, theirs = (
        mapping(mapping(each.service.keys.get("deploy")).get("placement"))
        for each in (member, other)
    )
    names_host = any(map(_NAMES_HOST.match, map(text_of, items(ours.get("constraints")))))
    return ours != theirs or "max_replicas_per_node" in ours or (bool(ours) and not names_host)


def _data_files(project: Project, member: Member) -> Iterator[_DataFile]:
    # Even with `save ""`, a full sync writes a snapshot, and a restarted server loads it.
    names = {"snapshot": member.value("dbfilename") or "dump.rdb"}
    if member.value("appendonly").lower() == "yes":
        folder = member.value("appenddirname") or "appendonlydir"
        name = member.value("appendfilename") or "appendonly.aof"
        names = {"append-only file": f"{folder}/{name}", **names}
    if member.is_cluster_node:
        names["cluster configuration"] = member.value("cluster-config-file") or "nodes.conf"
    # Each `dir` is relative to the one before it.
    directories = ["".join(each.arguments) for each in member.directives if each.name == "dir"]
    service = member.service
    volumes = _volumes(project, service.name, set())
    is_moved = _CHANGES_DIRECTORY.search(service.commands_and_scripts()) is not None
    for description, name in names.items():
        written = posixpath.join("", *directories, name)
        inside = service.absolute(written)
        targets = [each for each in volumes if f"{inside}/".startswith(f"{each}/")]
        if targets and not (volume := volumes[target := max(targets, key=len)]).is_read_only:
            path = posixpath.normpath(volume.path + inside.removeprefix(target))
            is_unknown = is_placeholder(inside) or (is_moved and not posixpath.isabs(written))
            yield _DataFile(description, path, volume, not is_unknown)


def _volumes(project: Project, name: str, visited: set[str]) -> dict[str, _Volume]:
    """Return a service's volumes by their paths in the container, with those of `volumes_from`."""
    keys = {} if name in visited else project.services.get(Text(name), {})
    visited.add(name)
    # The servers' images declare an anonymous volume, which `volumes_from` passes on.
    found = {DATA_DIRECTORY: _volume(project, name, DATA_DIRECTORY, Mount("volume", "", False, ""))}
    containers = {
        text_of(each.get("container_name")): key for key, each in project.services.items()
    }
    for entry in map(text_of, items(keys.get("volumes_from"))):
        source, _, mode = entry.removeprefix("container:").partition(":")
        source = containers.get(Text(source), source) if entry.startswith("container:") else source
        for target, each in _volumes(project, source, visited).items():
            is_read_only = each.is_read_only or mode == "ro"
            found[target] = each._replace(is_read_only=is_read_only, origin=entry.origin)
    mounts = dict(keys.get("volumes", {}))
    for entry in map(text_of, keys.get("tmpfs", ())):
        mounts[posixpath.normpath(entry.partition(":")[0])] = Mount("tmpfs", "", False, "")
    found |= {target: _volume(project, name, target, each) for target, each in mounts.items()}
    origin = next((key.origin for key in project.services if key == name), project.path)
    return {target: each._replace(origin=each.origin or origin) for target, each in found.items()}


def _volume(project: Project, service: str, target: str, mount: Mount) -> _Volume:
    defined = mapping(mapping(project.top.get("volumes")).get(mount.source))
    options = mapping(defined.get("driver_opts"))
    if not mount.source:
        path = f"anonymous:{service}:{target.replace('/', ':')}"
    elif mount.kind == "bind":
        path = os.path.realpath(mount.source.replace("\0", ""))
    elif "bind" in text_of(options.get("o")) and (device := text_of(options.get("device"))):
        path = os.path.realpath(host_path(project.folder, device.replace("\0", "")))
    else:
        path = f"volume:{text_of(defined.get('name')) or mount.source}"
    owner = "" if mount.source else service
    return _Volume(f"{path}/{mount.subpath}", owner, mount.is_read_only, mount.origin)

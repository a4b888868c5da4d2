"""Asks whether the addresses, paths and processes that the harness replaces could have worked.

A flag may override a line of a plain file, and its host may have any directory. A Compose file
states the flags and the image, so the same line can prove there that the server does not start.
"""

import ipaddress
import posixpath
import re
from collections.abc import Iterator
from typing import Final

from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from targets.replicated.config.base import Config
from targets.replicated.config.directives import is_placeholder
from targets.replicated.config.syntax import Directive

LOOPBACK: Final = re.compile(r"-?(127(\.\d+){3}|::1|localhost)")
_MEMORY_DIRECTORY: Final = re.compile(r"/dev/shm(/.*)?")
# The directories of the official images in which files are commonly placed.
_IMAGE_DIRECTORY: Final = re.compile(
    r"/|/(data|tmp|etc|dev|run|mnt|opt|srv|home|root|proc/.*|dev/shm|usr/local/etc)"
    r"|/var(/(lib|log|run|tmp))?"
)
_RESOLVES_BY_DEFAULT_BEFORE: Final = (6, 2)
_ANNOUNCED: Final = ("replica-announce-ip", "cluster-announce-ip", "sentinel announce-ip")


def proven(config: Config, effect: Effect) -> Effect:
    """Return an effect, unless a part of the service that was not read may prevent it."""
    is_partial = any(each.kind == Kind.UNREAD_PART for each in config.findings)
    return Effect.REPAIR if is_partial else effect


def review_start(config: Config, effect: Effect) -> Iterator[ConfigFinding]:
    """Yield the reasons for which the process would not start, each with `effect` if certain."""
    for directive, reason in _refused_lines(config):
        yield _cannot_start(directive.origin, reason, proven(config, effect))
    if config.member is None:
        return
    service = config.member.service
    if _says_yes(line := config.with_value("daemonize")) and line and not service.has_script:
        text = "with `daemonize yes`, the container ends as soon as its server has detached"
        yield _cannot_start(line.origin, text, proven(config, effect))
    for name in ("dir", "logfile", "unixsocket") if service.is_official else ():
        if (line := config.with_value(name)) is None or is_placeholder(line.arguments[0]):
            continue
        path = service.absolute(line.arguments[0])
        directory = path if name == "dir" else posixpath.dirname(path)
        is_mounted = any(f"{each}/".startswith(f"{directory}/") for each in service.mounts)
        is_provided = is_mounted or service.mount_of(directory) or service.has_script
        if not (is_provided or _IMAGE_DIRECTORY.fullmatch(directory)):
            text = f"neither the image nor a volume has the directory of `{name}`"
            yield _cannot_start(line.origin, text, Effect.REPAIR)


def _refused_lines(config: Config) -> Iterator[tuple[Directive, str]]:
    for name in "dbfilename", "appendfilename", "appenddirname":
        if (line := config.with_value(name)) and "/" in line.arguments[0]:
            yield line, f"`{name}` takes a name and no path"
    if (line := config.with_value("aclfile")) and config.has_inline_users:
        yield line, "`aclfile` cannot be combined with `user` lines"
    port = config.with_value("tls-port")
    has_files = config.with_value("tls-cert-file") and config.with_value("tls-key-file")
    if config.member and port and port.arguments != ("0",) and not has_files:
        yield port, "`tls-port` needs `tls-cert-file` and `tls-key-file`"


def review_disk(config: Config) -> Iterator[ConfigFinding]:
    """Yield a finding if the server's files are in memory."""
    line, service = config.with_value("dir"), config.member.service if config.member else None
    directory = line.arguments[0] if line else "."
    mount = service.mount_of(directory) if service else None
    path = mount[1].source if mount else service.absolute(directory) if service else directory
    appends = (config.value("appendonly") or "").lower() == "yes"
    if mount and mount[1].is_read_only and appends:
        text = "the append-only file needs a writable data directory"
        yield _cannot_start(mount[1].origin, text, proven(config, Effect.UNDECIDED))
    if (mount and mount[1].kind == "tmpfs") or _MEMORY_DIRECTORY.fullmatch(path):
        persists = appends or config.value("save") != ""
        yield ConfigFinding(
            kind=Kind.MEMORY_DISK,
            origin=mount[1].origin if mount else line.origin if line else config.origin,
            text="the data directory is a tmpfs, and the harness uses a disk; your server loses "
            "all data when its container or machine stops, whatever its settings",
            effect=Effect.UNDECIDED if persists and service else Effect.REPAIR,
        )


def review_reachability(config: Config, *, has_peers: bool) -> Iterator[ConfigFinding]:
    """Yield the reasons for which the process refuses its peers on other hosts.

    Args:
        has_peers: Whether a Compose file has other containers that must reach this one.
    """
    service = config.member.service if config.member else None
    if service is not None and not service.has_own_network:
        return
    is_proof = service is not None and has_peers
    effect = proven(config, Effect.NO_FAILOVER) if is_proof else Effect.REMARK
    unless = "" if service else "unless a flag overrides that, "
    peers = "other containers" if service else "nodes on other hosts"

    def finding(kind: Kind, origin: str, text: str, note: str = "") -> ConfigFinding:
        text += f"; {unless}{peers} cannot connect{note}"
        return ConfigFinding(kind=kind, origin=origin, text=text, effect=effect)

    bind = config.directives.get("bind")
    if bind is not None and all(map(LOOPBACK.fullmatch, " ".join(bind.arguments).split())):
        text = "the file binds only to loopback, and the harness replaces it"
        yield finding(Kind.BOUND_ADDRESS, bind.origin, text)
    port = config.directives.get("port")
    if port is not None and port.arguments == ("0",):
        if "tls-port" not in config.directives:
            text = "the file turns TCP off, and the harness turns it on"
            yield finding(Kind.BOUND_ADDRESS, port.origin, text)
        elif not _says_yes(config.with_value("tls-replication")) and (has_peers or not service):
            text = "the file accepts only TLS, but lacks `tls-replication yes`"
            yield finding(Kind.BOUND_ADDRESS, port.origin, text)
    mode = config.with_value("protected-mode")
    is_protected = _says_yes(mode) if mode else config.is_protected_by_default
    has_login = config.with_value("requirepass") or "user" in config.directives
    # Before Redis 7.0, an explicit `bind` lifts the protection.
    is_lifted = bind is not None and service is not None and () < service.version < (7,)
    if is_protected and not (has_login or is_lifted or "aclfile" in config.directives):
        text = "protected mode is on without a password, and the harness turns it off"
        note = "" if mode else " (the official container images turn it off too)"
        yield finding(Kind.PROTECTED_MODE, mode.origin if mode else config.origin, text, note)
    for name in _ANNOUNCED:
        if (line := config.with_value(name)) and LOOPBACK.fullmatch(line.arguments[-1]):
            text = f"`{name}` announces loopback, at which {peers} reach only themselves"
            yield ConfigFinding(kind=Kind.BOUND_ADDRESS, origin=line.origin, text=text)


def review_sentinel(config: Config) -> Iterator[ConfigFinding]:
    """Yield the findings about the lines that only a Sentinel has."""
    service = config.member.service if config.member else None
    effect = proven(config, Effect.NO_FAILOVER)
    monitor = config.directives.get("sentinel monitor")
    resolves = _says_yes(config.with_value("sentinel resolve-hostnames"))
    if service is not None and service.version:  # the tag 6 stands for the latest 6.x
        resolves |= (*service.version, 99)[:2] < _RESOLVES_BY_DEFAULT_BEFORE
    if monitor and not resolves and is_host_name(monitor.arguments[2]):
        text = "since Redis 6.2, a host name in `monitor` needs `sentinel resolve-hostnames yes`"
        yield _cannot_start(monitor.origin, text, effect)
    if line := config.directives.get("sentinel myid"):
        text = "Sentinels that share this `myid` take each other for themselves, and find no quorum"
        if service is None or service.count > 1:
            certain = Effect.REMARK if service is None else effect
            yield ConfigFinding(kind=Kind.TOPOLOGY, origin=line.origin, text=text, effect=certain)
    for name in "sentinel notification-script", "sentinel client-reconfig-script":
        line = config.directives.get(name)
        if line and service and service.is_official and not service.mount_of(line.arguments[-1]):
            yield _cannot_start(line.origin, f"no volume provides the file of `{name}`", effect)
    if service is None:
        return
    if monitor is None:
        text = f"{config.label} has no `sentinel monitor` line, so it monitors nothing"
        yield ConfigFinding(kind=Kind.TOPOLOGY, origin=service.origin, text=text, effect=effect)
    file = next((each for each in service.arguments[:1] if not each.startswith("--")), None)
    if file is None:
        yield _cannot_start(service.origin, "a Sentinel needs a configuration file", effect)
    elif (mount := service.mount_of(file)) and mount[1].is_read_only:
        yield _cannot_start(mount[1].origin, "a Sentinel's file must be writable", effect)


def is_host_name(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return not is_placeholder(host) and not host.isupper()  # as a script may replace MASTER_IP
    return False


def _says_yes(line: Directive | None) -> bool:
    return line is not None and line.arguments[-1].lower() == "yes"


def _cannot_start(origin: str, reason: str, effect: Effect) -> ConfigFinding:
    text = f"this process would not start, although the harness's does: {reason}"
    return ConfigFinding(kind=Kind.CANNOT_START, origin=origin, text=text, effect=effect)

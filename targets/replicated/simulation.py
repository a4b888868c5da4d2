"""The settings that a real server needs in the simulator, and those that it cannot have there."""

import re
from collections.abc import Mapping
from typing import Final

from harness.errors import UsageError
from harness.history.record import SET_BY_OPTION
from harness.redis.version import Version
from targets.replicated.config.base import Config

# A shared jemalloc starts its thread through `dlsym`, past the simulator's library.
FORCED_SETTINGS: Final[Mapping[str, list[str]]] = {"jemalloc-bg-thread": ["no"]}
_OFF: Final = ("", "0", "no")
# Why a setting cannot be turned on, by a pattern for its name.
_UNSUPPORTED: Final = {
    "tls-(port|replication|cluster)|rdma-port": "only plain TCP is simulated",
    "mptcp|repl-mptcp": "only plain TCP is simulated",
    "loadmodule": "a module may use threads and system calls that are not simulated",
    "cluster-announce-hostname": "host names are not simulated",
    "watchdog-period": "interval timers are not simulated",
    "syslog-enabled": "the system log is outside the simulation",
    "supervised": "the service manager is outside the simulation",
    "jemalloc-bg-thread": "that thread would run outside the simulation",
}


def require_supported_settings(config: Config, version: str) -> None:
    """Raise `UsageError` for a setting with which a server cannot be simulated."""
    for name, setting in config.settings.items():
        reason = _why_unsupported(name, setting.value.lower(), version)
        # Debian's and Redis' own files turn this on. It affects only the use of memory.
        is_overridden = name in FORCED_SETTINGS and setting.origin != SET_BY_OPTION
        if reason and not is_overridden:
            raise UsageError(
                f"`{name} {setting.value}` ({setting.origin}) cannot be used with --env simulated, "
                f"because {reason}; remove the setting, or use --env local"
            )


def _why_unsupported(name: str, value: str, version: str) -> str | None:
    if value in _OFF:
        return None
    if name == "cluster-preferred-endpoint-type" and value != "ip":
        return "simulated nodes differ only in their IP addresses"
    if name == "io-threads" and value != "1" and not Version.parse(version).since(redis=(8, 0)):
        return f"the I/O threads of {version} poll for work instead of waiting for it"
    return next((why for names, why in _UNSUPPORTED.items() if re.fullmatch(names, name)), None)

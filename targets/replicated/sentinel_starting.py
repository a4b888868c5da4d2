"""Configures the servers and Sentinels that the harness starts.

Servers and Sentinels persist their state by rewriting their configuration files, so a restarted
process keeps its file. With the original file, a former primary would return as a primary, and a
Sentinel would forget its peers and its votes.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import PurePath
from typing import Final

from harness.environments.protocol import CanAnnounce, CanStart, ProcessSpec
from harness.environments.zones import spread_hosts
from harness.errors import UsageError
from harness.host import Address
from harness.redis.client import Credentials
from harness.redis.version import Version
from targets.replicated.config.sentinel import PRIMARY_NAME, SentinelConfig
from targets.replicated.config.syntax import quote_argument

CONFIG_FILE: Final = "server.conf"


class StartedProcesses:
    """Builds the command line and the configuration file of each server and Sentinel."""

    def __init__(
        self,
        env: CanStart,
        config: SentinelConfig,
        binary_for: Callable[[str], PurePath],
        announced_address: Callable[[str], Address],
    ) -> None:
        """Create the builder. Both functions take the name of a process."""
        self._env = env
        self._config = config
        self._binary_for = binary_for
        self._announced_address = announced_address
        self._configured: set[str] = set()  # processes whose configuration file exists

    def server_spec(self, node: str, directives: Mapping[str, list[str]], text: str) -> ProcessSpec:
        """Return how to start a server, with `directives` as arguments and `text` as its file."""
        settings = dict(directives)
        # Put `replicaof` in the file, where the server rewrites it. On the command line it would
        # override the rewritten role at every restart.
        if followed := settings.pop("replicaof", None):
            text += f"replicaof {' '.join(followed)}\n"
        arguments: list[str] = []
        for name, values in settings.items():
            arguments += [f"--{name}", *values]
        return self._spec(node, node, arguments, text)

    def sentinel_spec(
        self, sentinel: str, login: Credentials, shared_lines: Sequence[str]
    ) -> ProcessSpec:
        """Return how to start a Sentinel.

        Args:
            login: The credentials with which it connects to the servers and to its peers.
            shared_lines: Directives that servers have too, such as those that require a password.
        """
        lines = [*self._monitoring_lines(sentinel), *shared_lines]
        for name, text in (("user", login.username), ("pass", login.password)):
            if text:
                lines.append(f"sentinel sentinel-{name} {quote_argument(text)}")
                lines.append(f"sentinel auth-{name} {PRIMARY_NAME} {quote_argument(text)}")
        host = self._env.processes[sentinel]
        return self._spec(sentinel, host, ["--sentinel"], "\n".join(lines) + "\n")

    def forget_config_file(self, process: str) -> None:
        """Write a new configuration file at the next start of a process."""
        self._configured.discard(process)

    def _spec(self, process: str, host: str, arguments: Sequence[str], text: str) -> ProcessSpec:
        """Return how to start a process. Only its first start writes `text` to its file."""
        path = f"{self._env.data_dir(process)}/{CONFIG_FILE}"
        argv = [str(self._binary_for(process)), path, *arguments]
        files = {} if process in self._configured else {CONFIG_FILE: text.encode()}
        self._configured.add(process)
        return ProcessSpec(name=process, node=host, argv=argv, files=files)

    def _monitoring_lines(self, sentinel: str) -> list[str]:
        """Return the directives for a Sentinel's addresses and for the primary that it monitors."""
        host, port = self._env.control_address(sentinel)
        own_host, own_port = self._announced_address(sentinel)
        primary = " ".join(map(str, self._announced_address(self._env.nodes[0])))
        options = self._config.options
        lines = [
            f"bind {host}",
            f"port {port}",
            f"dir {quote_argument(self._env.data_dir(sentinel))}",
            "protected-mode no",
            f"sentinel announce-ip {own_host}",
            f"sentinel announce-port {own_port}",
            f"sentinel monitor {PRIMARY_NAME} {primary} {options['quorum']}",
            *(directive.line for directive in self._config.kept),
            f"sentinel down-after-milliseconds {PRIMARY_NAME} {options['down-after-milliseconds']}",
            f"sentinel failover-timeout {PRIMARY_NAME} {options['failover-timeout']}",
        ]
        announced = ("sentinel announce-ip", "sentinel announce-port")
        self._config.list_forced(("bind", "port", "dir", "protected-mode", *announced))
        return lines


def declare_sentinels(target: str, env: CanStart, config: SentinelConfig) -> list[str]:
    """Assign the Sentinels to the nodes' hosts, and return their names. Raises `UsageError`.

    Args:
        target: The target's name, for error messages.
    """
    if not isinstance(env, CanAnnounce):
        raise UsageError(f"target {target}: --env {env.name} cannot start Sentinels")
    config.require_reachable_quorum()
    sentinels = [f"sentinel{i + 1}" for i in range(config.options["sentinels"])]
    usual = {sentinel: env.nodes[i % len(env.nodes)] for i, sentinel in enumerate(sentinels)}
    for sentinel, host in spread_hosts(env, usual).items():
        env.declare(sentinel, host)
    return sentinels


def require_coordinated_failover(version: str) -> None:
    """Raise `UsageError` if a server's version is known to lack SENTINEL FAILOVER COORDINATED."""
    found = Version.parse(version)
    if found.kind in ("redis", "valkey") and not found.since(valkey=(9, 0)):
        raise UsageError(
            f"--option failover=coordinated requires Valkey 9 or later, but found {version}"
        )

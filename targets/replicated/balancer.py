"""HAProxy in front of the primary, so that clients use a single address.

Mode `role` is the most widely copied configuration: every node that claims to be a primary receives
connections, including a stale primary. In mode `sentinels`, only the node that a majority of
Sentinels name does, and its connections are closed when it loses that majority.
"""

import asyncio
import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final

import redis.exceptions as rx

from harness.environments.protocol import CanStart, ProcessSpec, Remote
from harness.errors import UsageError
from harness.host import Address
from harness.redis.client import ConnectFailed, RedisConnection
from harness.redis.resp import encode, pack

PROCESS: Final = "balancer"
KINDS: Final = ("role", "sentinels")
HEALTH_CHECK_OPTIONS: Final = "check inter 200ms fall 2 rise 2"
QUERY_TIMEOUT_S: Final = 1.0


class HAProxyBalancer:
    """Configures the HAProxy process. `kind` is `role` or `sentinels`. Raises `UsageError`."""

    def __init__(self, env: CanStart, kind: str) -> None:
        if kind not in KINDS:
            raise UsageError(f"--option balancer={kind}: expected {' or '.join(KINDS)}")
        if isinstance(env, Remote) and env.name != "netns":
            raise UsageError(
                "--option balancer runs HAProxy on this machine, so it requires --env local or "
                "--env netns"
            )
        program = shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin")
        if program is None:
            raise UsageError("--option balancer: haproxy was not found on PATH; install HAProxy")
        self._env, self._kind, self._program = env, kind, program
        env.declare(PROCESS, PROCESS)

    def spec(
        self, sentinels: Sequence[str], name: str, password: str | None, user: str | None = None
    ) -> ProcessSpec:
        """Return how to start HAProxy.

        `name` is the name under which Sentinels monitor the primary.
        """
        env = self._env
        addresses = {p: env.address(p, seen_from=PROCESS) for p in (*env.nodes, *sentinels)}
        auth = ("AUTH", user) if user else ("AUTH",)
        login = [] if not password else _tcp_check_lines((*auth, password), "string +OK")
        lines = [
            "global",
            "nbthread 1",
            "maxconn 400",
            "defaults",
            "mode tcp",
            "timeout connect 1s",
            "timeout check 1s",
            "timeout client 1h",
            "timeout server 1h",
            "listen primary",
            "bind {}:{}".format(*env.control_address(PROCESS)),
        ]
        if self._kind == "role":
            probe = _tcp_check_lines(("INFO", "replication"), "string role:master")
            lines += ["option tcp-check", *login, *probe]
            lines += [
                f"server {node} {_format_address(addresses[node])} {HEALTH_CHECK_OPTIONS}"
                for node in env.nodes
            ]
        else:
            lines += self._sentinel_routing_config(addresses, sentinels, name, login)
        path = f"{env.data_dir(PROCESS)}/haproxy.cfg"
        files = {"haproxy.cfg": "\n".join([*lines, ""]).encode()}
        argv = [self._program, "-db", "-f", path]
        return ProcessSpec(name=PROCESS, node=PROCESS, argv=argv, files=files)

    def _sentinel_routing_config(
        self,
        addresses: Mapping[str, Address],
        sentinels: Sequence[str],
        name: str,
        login: list[str],
    ) -> list[str]:
        """Return the HAProxy lines that route to the node that a majority of Sentinels name."""
        nodes, quorum = self._env.nodes, len(sentinels) // 2 + 1
        lines = [
            "option tcp-check",
            *login,
            *_tcp_check_lines(("INFO", "replication"), "string role:master"),
        ]
        # Each node has a backend whose servers are the Sentinels. A Sentinel counts as up while it
        # names that node, so `nbsrv` counts the node's votes.
        lines += [f"use-server {node} if {{ nbsrv(named-{node}) ge {quorum} }}" for node in nodes]
        close_sessions = "on-marked-down shutdown-sessions"
        # Weight 0 disables ordinary load balancing, so that only the `use-server` rules route.
        lines += [
            f"server {n} {_format_address(addresses[n])} weight 0 "
            f"{HEALTH_CHECK_OPTIONS} {close_sessions}"
            for n in nodes
        ]
        for node in nodes:
            host, port = self._env.address(node, seen_from=node)
            reply = (encode(host.encode()) + encode(b"%d" % port)).hex()
            probe = _tcp_check_lines(
                ("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name), f"binary {reply}"
            )
            lines += [f"backend named-{node}", "option tcp-check", *login, *probe]
            lines += [
                f"server {each} {_format_address(addresses[each])} {HEALTH_CHECK_OPTIONS}"
                for each in sentinels
            ]
        return lines


def _format_address(address: Address) -> str:
    return "{}:{}".format(*address)


def _tcp_check_lines(command: Sequence[str], expected: str) -> list[str]:
    """Return the HAProxy health check lines that send a command and expect a reply."""
    sent = pack(argument.encode(errors="surrogateescape") for argument in command)
    return [f"tcp-check send-binary {sent.hex()}", f"tcp-check expect {expected}"]


class LoadBalancerDiscovery:
    """Routes a client through the load balancer, reconnecting after each failure.

    The history records node names, so each new connection queries which node it has reached.
    """

    def __init__(self, connect: Callable[[], RedisConnection]) -> None:
        self._connect = connect
        self._node: str | None = None
        self._opened: RedisConnection | None = None  # opened, but not yet taken by the client

    async def primary_for(self, keys: Sequence[str]) -> str:
        if self._node is None:
            await self.close()
            self._opened = self._connect()
            await self._opened.open()
            try:
                async with asyncio.timeout(QUERY_TIMEOUT_S):
                    _, folder = await self._opened.call("CONFIG", "GET", "dir")
            except (rx.RedisError, OSError, TimeoutError) as e:
                raise ConnectFailed(
                    f"the load balancer did not connect to any node: {e}"[:160]
                ) from e
            # Each node's data directory is named after the node.
            self._node = PurePosixPath(str(folder)).name
        return self._node

    def connection_to(self, node: str) -> RedisConnection:
        if node != self._node or self._opened is None:
            raise ConnectFailed(f"the load balancer does not route to {node}")
        opened, self._opened = self._opened, None
        return opened

    def failed(self, node: str) -> None:
        self._node = None

    def redirected(self, error: rx.AskError) -> str | None:
        return None

    async def close(self) -> None:
        if self._opened is not None:
            await self._opened.close()
        self._opened = None

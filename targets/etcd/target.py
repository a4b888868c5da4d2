"""Starts an etcd cluster, finds its leader and changes its members."""

import contextlib
import importlib.util
import math
import os
import shutil
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, cast

import harness
from harness import CanStart, EnvironmentFailed, HasNamedPorts, UsageError
from targets.cluster_hunting import cluster_hunting
from targets.etcd.admin import (
    PROBE_KEY,
    EtcdProbes,
    compact_revisions,
    defragment_member,
    find_leaders,
    request,
    request_all,
)
from targets.etcd.clients import LockClient, RegisterClient, SetClient, TransactionClient
from targets.etcd.watches import LogClient

INSTALL_SERVER = "run `apt install etcd-server` on Linux, or pass --binary"
INSTALL_LIBRARY = "run `pip install '.[etcd]'` in the source directory of the harness"
SHORT_RUN_FLAGS = {
    "heartbeat-interval": "50",
    "election-timeout": "500",
    "pre-vote": "true",  # the default since etcd 3.5
    "strict-reconfig-check": "false",  # it rejects membership changes for 5 s after a reconnect
}
ALLOW_ARCH = "ETCD_UNSUPPORTED_ARCH"  # has no flag; etcd 3.4 needs it on ARM
RESERVED = ("name", "data-dir", "wal-dir", "config-file", "initial-cluster", "discovery")


class Etcd(harness.Reconfigurable):
    """An etcd cluster, with linearizable or serializable reads."""

    name = "etcd"
    ports = ("client", "peer")
    announce = True
    clients: Mapping[str, type[harness.Client]] = {
        "register": RegisterClient,
        "set": SetClient,
        "lock": LockClient,
        "list-append": TransactionClient,
        "rw-register": TransactionClient,
        "log": LogClient,
    }
    settings: Mapping[str, str] = {
        "reads": "linearizable (the default), or serializable, which may be stale",
        "NAME": "any flag of etcd and its value, except names, addresses and directories",
    }
    features = harness.Features(
        consistency="linearizable",
        promises=frozenset({"consecutive-tokens"}),
        any_node=True,
        hands_over=True,
        alarms=("panic: ", "fatal error: "),
        damage=("crc mismatch",),
        ping_request=b"GET /version HTTP/1.0\r\n\r\n",
    )
    hunting = cluster_hunting(
        tuple(clients), {"snapshot-count": ("10", "100"), "pre-vote": ("false",)}, linearizable=True
    )

    def __init__(self, env: harness.Environment, options: harness.TargetOptions) -> None:
        if env.simulated:
            raise UsageError("target etcd cannot be simulated; use --env local on Linux")
        if options.credentials.password or options.credentials.tls:
            raise UsageError("target etcd supports neither --password nor --tls")
        super().__init__(env, options)
        self._flags = {**SHORT_RUN_FLAGS, **options.options}
        if self._flags.pop("reads", "linearizable") not in ("linearizable", "serializable"):
            raise UsageError("--option reads must be linearizable or serializable")
        for flag in options.options:
            if flag.startswith(RESERVED) or flag.endswith("-urls"):
                raise UsageError(f"--option {flag}: the harness sets names, URLs and directories")
        if not self._flags["election-timeout"].isdecimal():
            raise UsageError("--option election-timeout must be a number of milliseconds")
        election_ms = int(self._flags["election-timeout"])
        self.features = replace(
            self.features,
            failover_ms=2 * election_ms,
            failover_timeout_ms=election_ms,
            min_lease_ms=1000 * math.ceil(1.5 * election_ms / 1000),
        )
        with contextlib.suppress(UsageError):  # `start` reports it; listing targets needs no etcd
            if isinstance(env, CanStart):
                self.executable = harness.find_program(env, "etcd", options.binary)
        self._leaving: set[str] = set()
        self._joined: dict[str, Sequence[str]] = {}  # for each added node, the members at that time

    @staticmethod
    def installed() -> Iterator[tuple[str, bool, str]]:
        server, library = shutil.which("etcd"), importlib.util.find_spec("aetcd")
        yield "etcd", bool(server), server or INSTALL_SERVER
        yield "aetcd", bool(library), "etcd's client library" if library else INSTALL_LIBRARY

    def _url(self, node: str, port: str = "peer", *, listen: bool = False) -> str:
        env = cast(HasNamedPorts, self.env)
        announced = env.address(node, seen_from=node, port=port)
        return "http://{}:{}".format(*env.control_address(node, port) if listen else announced)

    def process(self, node: str) -> harness.ProcessSpec:
        members = self._joined.get(node, self.env.nodes)
        flags = self._flags | {
            "name": node,
            "data-dir": "etcd",
            "listen-client-urls": self._url(node, "client", listen=True),
            "listen-peer-urls": self._url(node, listen=True),
            "advertise-client-urls": self._url(node, "client"),
            "initial-advertise-peer-urls": self._url(node),
            "initial-cluster": ",".join(f"{each}={self._url(each)}" for each in members),
            "initial-cluster-state": "existing" if node in self._joined else "new",
        }
        argv = [self.executable, *(f"--{flag}={value}" for flag, value in flags.items())]
        variables = {"NO_PROXY": "*"} | {k: v for k, v in os.environ.items() if k == ALLOW_ARCH}
        return harness.ProcessSpec(
            name=node, node=node, argv=argv, env=variables, unset_prefixes=("ETCD_", "ETCDCTL_")
        )

    async def start(self) -> None:
        if isinstance(self.env, CanStart) and not self.executable:
            raise UsageError(f"cannot find {self.options.binary or 'etcd'}: {INSTALL_SERVER}")
        # No child process uses gRPC, whose fork handlers would log at every restart of a node.
        os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
        try:
            importlib.import_module("aetcd")
        except ImportError as e:
            raise UsageError(f"target etcd needs the library aetcd: {INSTALL_LIBRARY}") from e
        if self.options.options.keys() - {"reads"}:
            await self._check_flags()
        await super().start()
        status = await request(self.env, self.env.nodes[0], "maintenance/status", 20)
        self.version = f"etcd {status['version']}"

    async def _check_flags(self) -> None:
        """Report a bad flag, which the usage text would push out of the end of a node's log."""
        if not isinstance(self.env, harness.CanExecute):
            raise UsageError("--option cannot set the flags of members that are already running")
        spec = self.process(self.env.nodes[0])
        done = await self.env.execute(replace(spec, argv=[*spec.argv, "--version"]), timeout_s=20)
        if done.code:
            raise UsageError("etcd rejects an --option: " + done.stderr.partition("\n")[0])

    def why_unsupported(self, operations: type, /) -> str | None:
        return "clock faults do not reach etcd" if operations is harness.CanSkewClocks else None

    def promise_under(self, fault: str, disturbs: Collection[str], /) -> harness.Promise | None:
        if fault in ("failing-sync", "full-disk", "unreadable-disk"):
            return harness.Promise("a member may exit, but acknowledged writes are retained")
        says = "unless fsync is disabled, members restart and retain all acknowledged writes"
        return harness.Promise(says) if fault in ("power", "power-all") else None

    async def ready(self, node: str) -> bool:
        return bool(await request(self.env, node, "kv/range", key=PROBE_KEY))

    async def leaders(self) -> Sequence[str]:
        # A member panics if it gets a status request between its removal and its exit.
        nodes = [node for node in self.env.nodes if node not in self._leaving]
        return await find_leaders(self.env, nodes, 0.5)

    def probes(self, run: harness.ProbeContext) -> harness.Probes:
        return EtcdProbes(run)

    async def compact(self, node: str) -> harness.Effect:
        return await compact_revisions(self.env, node)

    async def defragment(self, node: str) -> harness.Effect:
        return await defragment_member(self.env, node)

    async def _members(self, besides: str) -> tuple[str, dict[str, str]]:
        """Return another node that reaches a quorum, and the committed members' IDs by node."""
        # Listing members is a local read. A linearizable read first brings the nodes up to date.
        others = [node for node in self.env.nodes if node != besides]
        current = await request_all(self.env, others, "kv/range", 1, key=PROBE_KEY)
        if not current:
            raise EnvironmentFailed("no member reaches a quorum")
        members = (await request(self.env, min(current), "cluster/member/list"))["members"]
        nodes = {self._url(node): node for node in self.env.nodes}
        return min(current), {nodes[each["peerURLs"][0]]: each["ID"] for each in members}

    async def remove_member(self, node: str) -> None:
        self._leaving.add(node)
        via, members = await self._members(node)
        if node in members:
            await request(self.env, via, "cluster/member/remove", ID=members[node])

    async def removal_request(self, node: str, via: str) -> Callable[[], Awaitable[object]] | None:
        _, members = await self._members(node)
        if node not in members:
            return None
        return lambda: request(self.env, via, "cluster/member/remove", ID=members[node])

    async def add_member(self, node: str) -> None:
        via, members = await self._members(node)
        if node not in members:
            await request(self.env, via, "cluster/member/add", peerURLs=[self._url(node)])
        self._joined[node] = list(members | {node: ""})
        self._leaving.discard(node)
        await self.restart(node)

    async def promote(self, node: str) -> dict[str, Any]:
        if not (leaders := await self.leaders()):
            raise EnvironmentFailed("no member is the leader")
        member = (await request(self.env, node, "maintenance/status"))["header"]["member_id"]
        await request(self.env, leaders[0], "maintenance/transfer-leadership", targetID=member)
        return {"old": leaders[0], "new": node, "old_offset": None, "new_offset": None}

    async def repoint(self, nodes: Sequence[str]) -> list[str]:
        return []  # followers find the leader themselves

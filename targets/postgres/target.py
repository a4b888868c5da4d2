"""The target `postgres`: configuration, replication and failover."""

import asyncio
import contextlib
import importlib
import secrets
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Any, cast

import harness
from harness import EnvironmentFailed, HuntScenario, UsageError
from targets.cluster_hunting import CONTENTION
from targets.postgres import client
from targets.postgres.servers import DATA, TIMEOUT_S, Servers, find_programs

# The model that each isolation level provides. PostgreSQL's repeatable read allows write skew.
CLAIMS = {
    "serializable": "serializable",
    "repeatable-read": "snapshot-isolation",
    "read-committed": "read-committed",
}
CHOICES = {"isolation": tuple(CLAIMS), "replication": ("sync", "async")}  # the default first
DEFAULTS = {
    "deadlock_timeout": "20ms",
    "wal_retrieve_retry_interval": "200ms",
    "wal_sender_timeout": "10s",
    # Without these timeouts, the backends of disconnected clients use up all connections.
    "lock_timeout": "1s",
    "idle_in_transaction_session_timeout": "5s",
    "restart_after_crash": "off",  # so that the crash of a backend is reported
    "dynamic_shared_memory_type": "mmap",
    "unix_socket_directories": "",
    "shared_buffers": "16MB",
}
RESERVED = (
    "port", "listen_addresses", "primary_conninfo", "default_transaction_isolation",
    # These could point a server at the files of another database.
    "include", "include_if_exists", "include_dir", "config_file", "data_directory", "hba_file",
    "ident_file", "external_pid_file", "log_directory",
)  # fmt: skip
# The words before the pid depend on the version and on the kind of child.
CHILD_CRASH = r"\(PID \d+\) was terminated by signal (?P<signal>\d+)"
HUNTED_FAULTS = ("partition,failover", "kill,failover", "pause", "power")
INSTALL = (
    "apt install postgresql, brew install postgresql, or pass --binary with the "
    "path of `postgres` (12 or later)"
)


class Postgres(harness.Database):
    """PostgreSQL: a primary with synchronous or asynchronous standbys, and manual failover."""

    name = "postgres"
    calls_libc = True
    data_files = "base/*|global/*|pg_wal/*|pg_xact/*"
    clients = {
        "list-append": client.TransactionClient,
        "rw-register": client.TransactionClient,
        "bank": client.BankClient,
    }
    settings = {
        "isolation": "serializable (default), repeatable-read or read-committed",
        "replication": "sync (default), in which a commit waits for every standby, or async",
        "NAME": "any other server setting, such as synchronous_commit=off",
    }
    features = harness.Features(
        consistency="serializable",
        usual_nodes=2,
        crash_patterns=(CHILD_CRASH,),
        ping_request=bytes.fromhex("0000000804d2162f"),  # SSLRequest
    )
    hunting = harness.Hunting(
        workloads=tuple(clients),
        trials=[CONTENTION, *(HuntScenario(nemesis=each) for each in HUNTED_FAULTS)],
        first=2,
        workload_domains={"keys": ("2", "5", "8")},
        domains={"isolation": tuple(CLAIMS)},
        settings={"interval_s": (2.4, 4.0)},  # recovery and base backups take about a second
    )

    def __init__(self, env: harness.Environment, options: harness.TargetOptions) -> None:
        if env.name not in ("local", "netns"):
            raise UsageError("target postgres starts its own servers: use --env local or netns")
        self._password = options.credentials.password or secrets.token_hex(16)
        credentials = replace(options.credentials, username=client.USER, password=self._password)
        super().__init__(env, replace(options, credentials=credentials))
        self._settings = {**DEFAULTS, **options.options}
        chosen = {name: self._settings.pop(name, values[0]) for name, values in CHOICES.items()}
        for name, value in options.options.items():
            if value not in CHOICES.get(name, [value]):
                raise UsageError(f"--option {name}={value}: choose from {', '.join(CHOICES[name])}")
            if name.lower().replace("-", "_") in RESERVED:
                raise UsageError(
                    f"--option {name}: the harness sets it; see docs/reference/postgres.md"
                )
        self.features = replace(self.features, consistency=CLAIMS[chosen["isolation"]])
        self._synchronous = chosen["replication"] == "sync"
        self._primary = env.nodes[0]
        self._stale = set(env.nodes[1:])  # the nodes that are not standbys of the current primary

    @staticmethod
    def installed(binary: str | None = None) -> Iterator[tuple[str, bool, str]]:
        """Yield each prerequisite, whether it is present, and its path or how to install it."""
        folder, library = find_programs(binary), None
        with contextlib.suppress(ImportError):
            library = importlib.import_module("psycopg")
        yield binary or "postgres", folder is not None, str(folder or INSTALL)
        advice = "run `pip install '.[postgres]'` in the source directory of the harness"
        yield "psycopg", library is not None, library.__version__ if library else advice

    async def start(self) -> None:
        found = self.installed(self.options.binary)
        if missing := [f"cannot find {what}: {how}" for what, present, how in found if not present]:
            raise UsageError("; ".join(missing))
        folder, node = find_programs(self.options.binary), self._primary
        assert folder is not None
        assert isinstance(self.env, harness.CanExecute)
        self._servers = Servers(self.env, folder, self._password)
        await self._servers.run(
            node,
            "initdb",
            DATA,
            "-U",
            client.USER,
            "--auth=scram-sha-256",
            "--pwfile=password",
            "--no-locale",
            "--encoding=UTF8",
            "--wal-segsize=1",
            "--no-sync",
            files={"password": self._password.encode()},
        )
        await self.restart(node)
        await self._await_start(node)
        self.version = "PostgreSQL " + (await self.query(node, "SHOW server_version")).split()[0]
        await self.query(node, f"SET synchronous_commit = local; {client.SCHEMA}")
        await self.settle(TIMEOUT_S)

    async def restart(self, node: str, /) -> None:
        """Start a node. A stale node stays down until it can copy the primary."""
        await (self.repoint([node]) if node in self._stale else self._launch(node))

    async def restart_empty(self, node: str, /) -> None:
        self._stale.add(node)
        await self._clone(node)

    async def _launch(self, node: str) -> None:
        host, port = self.env.control_address(node)
        settings = {"listen_addresses": host, "port": port, "cluster_name": node}
        others = [each for each in self.env.nodes if each != node]
        if self._synchronous and others:
            settings["synchronous_standby_names"] = f"{len(others)} ({','.join(others)})"
        if node != self._primary:
            host, port = self.env.address(self._primary, seen_from=node)
            settings["primary_conninfo"] = (
                f"hostaddr={host} port={port} user={client.USER} application_name={node}"
            )
        await self._servers.start(node, {**settings, **self._settings})

    async def query(self, node: str, sql: str, timeout_s: float = 5.0) -> Any:
        """Run a statement on a connection that link faults spare. Raises `EnvironmentFailed`."""
        options = harness.ClientOptions(node=node, credentials=self.options.credentials)
        session = client.Session(self.env.control_address(node), options)
        try:
            async with asyncio.timeout(timeout_s), contextlib.AsyncExitStack() as stack:
                await session.open("any")
                stack.push_async_callback(session.close)
                return await session.query(sql)
        except Exception as e:
            raise EnvironmentFailed(f"{node}: {' '.join(str(e).split()) or 'no reply'}") from e

    async def _await_start(self, node: str) -> None:
        deadline = self.env.now() + TIMEOUT_S * 1e9
        while await self.env.state(node) == "running" and self.env.now() < deadline:
            with contextlib.suppress(EnvironmentFailed):
                await self.query(node, "SELECT 1")
                return
            await asyncio.sleep(0.05)
        raise EnvironmentFailed(f"{node} is not serving: {await self.env.log_tail(node)}")

    async def ready(self, node: str) -> bool:
        sql = "SELECT array_agg(application_name) FROM pg_stat_replication WHERE state='streaming'"
        return node in (self._primary, *(await self.query(self._primary, sql) or ()))

    async def settle(self, timeout_s: float) -> None:
        for node in sorted(self._stale):
            await self._clone(node)
        await super().settle(timeout_s)

    def probes(self, run: harness.ProbeContext) -> harness.Probes:
        return PostgresProbes(run)

    def topology(self) -> harness.Topology:
        return harness.Topology([harness.Shard(nodes=self.env.nodes, primary=self._primary)])

    def links(self, topology: harness.Topology) -> set[tuple[str, str]]:
        return {link for link in super().links(topology) if {*link} & {*topology.primaries}}

    async def promote(self, node: str) -> dict[str, Any]:
        """Promote a standby. The old primary keeps running until `repoint` reaches it."""
        if node in self._stale:
            raise harness.Skipped(f"{node} is not a standby of {self._primary} yet")
        await self._await_start(node)
        self._stale.add(node)  # if the reply is lost, the node's role is unknown
        if not await self.query(node, "SELECT pg_promote()", TIMEOUT_S):
            raise EnvironmentFailed(f"{node} was not promoted: {await self.env.log_tail(node)}")
        old, self._primary, self._stale = self._primary, node, {*self.env.nodes} - {node}
        return {"old": old, "new": node, "old_offset": None, "new_offset": None}

    async def repoint(self, nodes: Sequence[str]) -> list[str]:
        """Make nodes standbys of the primary. `settle` retries after errors, and reports them."""
        for node in nodes:
            if node in self._stale and await self.env.state(node) != "paused":
                with contextlib.suppress(EnvironmentFailed):
                    await self._clone(node)
        return [node for node in nodes if node not in (self._primary, *self._stale)]

    async def _clone(self, node: str) -> None:
        """Replace a node's data, which may have diverged, with a base backup, and start it."""
        assert isinstance(self.env, harness.CanWipe)
        await self._await_start(self._primary)
        # A slot retains WAL, and prevents a reconnected standby from being counted twice.
        unless = f"WHERE '{node}' NOT IN (SELECT slot_name FROM pg_replication_slots)"
        await self.query(
            self._primary, f"SELECT pg_create_physical_replication_slot('{node}', true) {unless}"
        )
        if await self.env.state(node) != "dead":
            await self.env.kill(node)
        await self.env.wipe(node)
        host, port = self.env.control_address(self._primary)
        await self._servers.run(
            node,
            "pg_basebackup",
            "-D",
            DATA,
            "-d",
            f"hostaddr={host} port={port}",
            "-S",
            node,
            "-R",
            "-U",
            client.USER,
            "--checkpoint=fast",
            "--no-sync",
        )
        await self._launch(node)
        self._stale.remove(node)

    @staticmethod
    def promise_under(fault: str, disturbs: Collection[str], /) -> harness.Promise | None:
        # A guarantee under disk errors would make PostgreSQL's deliberate abort a violation.
        says = "with fsync and synchronous_commit on, a server restarts and retains its commits"
        return harness.Promise(says) if fault in ("power", "power-all") else None

    def remedies(self, faults: Collection[str], /) -> Sequence[str]:
        advice = "Set --option replication=sync so that standbys have every commit."
        return [advice] if "failover" in faults and not self._synchronous else []


class PostgresProbes(harness.Probes):
    """Verifies that the primary commits again after the faults."""

    async def await_writes(self, deadline: int, sent: Counter[str]) -> None:
        target = cast(Postgres, self.run.target)
        (primary,) = target.topology().primaries
        while True:
            sent[primary] += 1
            try:
                await target.query(primary, client.WRITES["w"] % (-1, 0, 0))  # an unused group
            except EnvironmentFailed as e:
                if self.run.env.now() > deadline:
                    raise EnvironmentFailed(f"the primary accepts no write: {e}") from e
                await asyncio.sleep(0.1)
            else:
                return

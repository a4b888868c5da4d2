"""Commands travel alone, pipelined or in parts, and a reply is never attributed to a wrong role."""

import asyncio
import contextlib
import random
from collections import Counter
from types import SimpleNamespace

import pytest
import redis.exceptions as rx

from harness.checkers.health.performance import Performance, series
from harness.db import Features
from harness.history import History, Op
from harness.history.recorded import Recorded
from harness.inputs.credentials import Credentials
from harness.redis.client import RedisConnection, framing, transaction, with_role
from harness.redis.client.worker import RedisWorker
from harness.running.execution.worker import WorkerOptions
from harness.topology import Shard, Topology
from harness.workloads.base import Workload
from targets.memorydb_py.node.connection import Connection as NodeConnection
from tests.support import live_redis
from tests.support.exploration import seeds
from tests.support.scripted_runs import simulate


class FlappingServer:
    """Changes its role between socket reads. GET and EXEC return the role that executed them."""

    def __init__(self, seed=0, *, change=0.0, renews_id=True):
        self.rng, self.change, self.renews_id = random.Random(seed), change, renews_id
        self.role, self.term = "primary", 0
        self.batches = []  # the names of the commands that each socket read completed
        self.errors = {}  # by command

    def reply(self, name, *arguments):
        role = "master" if self.role == "primary" else "slave"
        if name in self.errors:
            return f"-{self.errors[name]}\r\n"
        if name == "INFO":
            ids = f"{self.term}\r\nmaster_replid2:0" if self.renews_id else "0"
            text = f"# Replication\r\nrole:{role}\r\nmaster_replid:{ids}\r\n"
            return f"${len(text)}\r\n{text}\r\n"
        replies = {
            "ROLE": f"*1\r\n+{role}",
            "GET": f"+{self.role}",
            "MULTI": "+OK",
            "SET": "+QUEUED",
            "EXEC": f"*1\r\n+{self.role}",
        }
        return (replies.get(name) or f"+{arguments[0]}") + "\r\n"

    async def serve(self, reader, writer):
        pending = ""
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(10_000):
                if self.rng.random() < (self.change if self.role == "primary" else 0.8):
                    self.role = "replica" if self.role == "primary" else "primary"
                    self.term += 1
                lines, commands = (pending + data.decode()).split("\r\n"), []
                while len(lines) > 1 and len(lines) > (end := 1 + 2 * int(lines[0][1:])):
                    commands.append(lines[2:end:2])
                    del lines[:end]
                pending = "\r\n".join(lines)
                self.batches.append(" ".join(command[0] for command in commands))
                writer.write("".join(self.reply(*command) for command in commands).encode())

    @contextlib.asynccontextmanager
    async def listening(self):
        tasks = []

        def accept(*streams):
            tasks.append(asyncio.create_task(self.serve(*streams)))

        async with await asyncio.start_server(accept, "127.0.0.1", 0) as server:
            yield server.sockets[0].getsockname()
            await asyncio.gather(*tasks)


async def apply(connection, op):
    if op.f == "read":
        executed_by, role = await with_role(connection, "GET", "k")
    else:
        (executed_by,), role = await transaction(connection, ("SET", "k", 1))
    return op.completed("ok", value=executed_by, role=role)


@contextlib.asynccontextmanager
async def client_of(server, seed=0, *, fenced=False, missing=()):
    async with server.listening() as address:
        database = SimpleNamespace(
            env=SimpleNamespace(nodes=("n1", "n2"), simulated=False),
            features=Features(promises=frozenset({"fenced"} if fenced else ())),
            missing_commands=frozenset(missing),
            role_query=(),
            is_definite=None,
            may_refuse_multi=False,
            guide=None,
            topology=lambda: Topology(shards=(Shard(name="s1", nodes=("n1",), primary="n1"),)),
            open_to=lambda *_, readonly: RedisConnection(address, Credentials(), 60, fenced=fenced),
        )
        workload = Workload()
        workload.apply, workload.reads = apply, frozenset({"read"})
        options = WorkerOptions(
            host="c1", timeout_s=60, keys_of=lambda op: ["k"], framing=random.Random(seed)
        )
        worker = RedisWorker(database, workload, options)
        try:
            yield lambda f, node=None: worker.invoke(Op(0, 0, "invoke", 0, f, node=node))
        finally:
            await worker.close()


def perform(server, count, *, node=None, **options):
    async def main():
        async with client_of(server, **options) as invoke:
            return [await invoke(f, node) for f in ("read", "write") * (count // 2)]

    return asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("renews_id", [True, False])
@pytest.mark.parametrize("seed", seeds(2))
def test_the_recorded_role_is_the_role_that_executed_the_command(seed, renews_id, monkeypatch):
    monkeypatch.setattr(framing, "CONFIRMED_SHARE", 0.7)
    monkeypatch.setattr(framing, "SPLIT_SHARE", 0.3)
    done = perform(FlappingServer(seed, change=0.15, renews_id=renews_id), 400, seed=seed)
    assert {(op.role, op.value) for op in done if op.type == "ok"} == {
        ("primary", "primary"),
        ("replica", "replica"),
    }
    unconfirmed = {(op.f, op.type) for op in done if op.type != "ok"}
    assert unconfirmed == ({("read", "fail")} if renews_id else set())


@pytest.mark.slow
@pytest.mark.parametrize("fenced", [True, False])
def test_reads_and_transactions_arrive_in_every_framing(fenced):
    server = FlappingServer()
    done = perform(server, 400, fenced=fenced)
    assert {op.type for op in done} == {"ok"}
    probed = "ROLE {} ROLE" if fenced else "{} ROLE"
    for commands in ("GET", "MULTI SET EXEC"):
        assert probed.format(commands) in server.batches
        assert (commands in server.batches) == (fenced or commands == "GET")
    alone = ("bare", None) if fenced else ("confirmed", "primary")
    assert {alone, (None, "primary"), ("split", "primary")} <= {(o.framing, o.role) for o in done}


@pytest.mark.parametrize("options", [{"node": "n1", "fenced": True}, {"missing": ["INFO"]}])
def test_role_is_sent_if_nothing_can_replace_it(options):
    server = FlappingServer()
    assert {op.role for op in perform(server, 60, **options)} == {"primary"}
    assert not any(batch == "GET" or "INFO" in batch for batch in server.batches)


@pytest.mark.parametrize(
    ("errors", "outcome"),
    [
        ({"INFO": "LOADING wait"}, "ok"),
        ({"INFO": "CLUSTERDOWN down"}, "ok"),
        ({"INFO": "LOADING wait", "SET": "READONLY no", "EXEC": "EXECABORT no"}, "fail"),
    ],
)
def test_the_outcome_of_a_write_never_depends_on_a_confirmation(errors, outcome, monkeypatch):
    monkeypatch.setattr(framing, "CONFIRMED_SHARE", 1)

    async def main():
        async with client_of(server := FlappingServer()) as invoke:
            await invoke("read")
            server.errors = errors
            return await invoke("write")

    assert asyncio.run(main()).type == outcome


@pytest.mark.parametrize("is_cancelled", [True, False])
def test_an_interrupted_split_write_is_never_completed(is_cancelled):
    async def main():
        async with server.listening() as address:
            connection = RedisConnection(address, Credentials(), 60)
            await connection.open()
            connection.framer = framing.Framer(random.Random(0), needs_role=True, simulated=False)
            connection.framer.is_split = True
            call = asyncio.create_task(connection.call("SET", "k", 1))
            await asyncio.sleep(0)
            if is_cancelled:
                call.cancel()
            else:
                await connection.close()
            with pytest.raises(asyncio.CancelledError if is_cancelled else rx.ConnectionError):
                await call
            assert not connection.is_open

    server = FlappingServer()
    asyncio.run(main())
    assert server.batches == ["PING", ""]


def test_percentiles_omit_the_operations_that_the_client_delayed():
    rows = [
        ("read", None, 1),
        ("read", "bare", 1),
        ("read", "split", 9),
        ("read", "confirmed", 8),
        ("write", "split", 2),
    ]
    ops = []
    for i, (f, how, ms) in enumerate(rows):
        ops.append(Op(2 * i, i * 10**7, "invoke", 0, f))
        ops.append(Op(2 * i + 1, i * 10**7 + ms * 10**6, "ok", 0, f, framing=how))
    recorded = Recorded(History(ops))
    verdict = Performance(max_p99_s=0.003).check(recorded)
    assert verdict.valid is True
    assert verdict.evidence["latency_ms"]["read"] == {"p50": 1, "p90": 1, "p99": 1, "max": 9}
    assert verdict.evidence["latency_ms"]["write"]["p50"] == 2
    assert series(recorded.pairs, buckets=1)["latency"]["read"] == {0: (1, 1)}

    ops += [
        Op(10, 10**9, "invoke", 0, "read"),
        Op(11, 2 * 10**9, "info", 0, "read", framing="split"),
    ]
    assert Performance(max_p99_s=0.003).check(Recorded(History(ops))).valid is not True


@pytest.mark.system
def test_a_run_varies_the_framing_except_in_final_reads(tmp_path, monkeypatch):
    chunks, receive = [], NodeConnection.data_received

    def record(self, data):
        chunks.append(bytes(data))
        receive(self, data)

    monkeypatch.setattr(NodeConnection, "data_received", record)
    run = simulate(tmp_path, workload="register", time_limit_s=2, rate=200, seed=1)
    assert run.results.valid is True
    pairs, final = run.recorded.pairs, run.recorded.final_index
    counts = Counter(p.done.framing for p in pairs)
    assert sum(not chunk.startswith(b"*") for chunk in chunks) >= counts["split"] // 2 > 0
    assert any(c.startswith(b"*2\r\n$3\r\nGET") and c.count(b"\r\n") == 5 for c in chunks)
    assert counts["bare"] > len(pairs) / 5
    assert {(p.done.framing, p.done.role) for p in pairs if p.invoke.index >= final} == {
        (None, "primary")
    }


@pytest.mark.real
@pytest.mark.parametrize("version", ["redis-7.0", "valkey-9.1"])
def test_a_demotion_and_a_promotion_change_the_term_of_a_real_server(tmp_path, version):
    async def main(port):
        connection = RedisConnection(("127.0.0.1", port), Credentials(), 60)
        await connection.open()
        terms = []
        for command in ("PING", "SET k 1", f"REPLICAOF 127.0.0.1 {port}", "REPLICAOF NO ONE"):
            _, info = await connection.calls(command.split(), framing.REPLICATION_INFO)
            terms.append(framing.primary_term(info))
        await connection.close()
        return terms

    with live_redis.redis_server(tmp_path, version=version) as port:
        first, unchanged, demoted, promoted = asyncio.run(main(port))
    assert first == unchanged is not None
    assert demoted is None
    assert promoted not in (first, None)

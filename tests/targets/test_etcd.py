"""The target `etcd`, against the etcd on PATH."""

import ast
import asyncio
import contextlib
import itertools
import json
import shutil
import sys
from base64 import b64encode
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.request import ProxyHandler, build_opener

import pytest

import harness as public
from harness import pipeline
from harness.cli import run_command
from harness.cli.doctor import _check_targets
from harness.environments.ports import PortReservations
from harness.errors import DataAtRisk
from harness.results import Run
from harness.running.execution.starting import start
from targets.etcd import admin
from targets.etcd.clients import EtcdClient, RequestFailed, TransactionClient, _elements
from targets.etcd.target import Etcd
from tests.conftest import ROOT, skip_unless_available
from tests.environments.conftest import RunResult, harness
from tests.environments.plans import PRIMARY, REPLICAS, partition_arguments, plan_options
from tests.support.daemon import Daemon
from tests.support.exploration import soak
from tests.support.verdicts import assert_valid_unless_overloaded

ISOLATE_LEADER = "partition-primary", partition_arguments("primary", "primary", REPLICAS)
OVERTIME = "--overtime=60"  # the speed of the disk decides how many operations succeed


@pytest.fixture
def etcd() -> None:
    for _, present, advice in Etcd.installed():
        skip_unless_available(present, advice)


def run(folder: Path, workload: str, fault: tuple[str, Any], *options: str) -> RunResult:
    """Run a workload with one fault, which lasts long enough for an election."""
    name, arguments = fault
    step = {"at_s": 1.5, "until_s": 3, "fault": name} | (arguments and {"arguments": arguments})
    plan = plan_options(folder, [step], 5 if workload == "lock" else 3.5)
    return harness(
        folder, "--target", "etcd", "--workload", workload, "--timeout", "0.5", *plan, *options
    )


def test_the_target_imports_only_public_names() -> None:
    for file in (ROOT / "targets" / "etcd").glob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.ImportFrom) and str(node.module).startswith("harness"):
                assert node.module == "harness"
                assert {name.name for name in node.names} <= set(public.__all__)


def test_a_list_shows_the_commit_order_and_repeated_writes() -> None:
    entries = [(b"1", 8, 2), (b"10", 5, 1), (b"9", 5, 1)]
    listed = [SimpleNamespace(value=v, create_revision=r, version=n) for v, r, n in entries]
    assert _elements(listed) == [9, 10, 1, 1]


@pytest.mark.parametrize("error", ["request timed out", "leader changed", "server stopped"])
def test_errors_after_a_proposal_are_indeterminate(error: str) -> None:
    client = EtcdClient(("127.0.0.1", 0), public.ClientOptions(node="n1"))
    assert not client.is_definite(RequestFailed(f"etcdserver: {error}"))


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--option reads=fast", "linearizable or serializable"),
        ("--option data-dir=elsewhere", "the harness sets"),
        ("--option discovery-srv=example.invalid", "the harness sets"),
        ("--option election-timeout=1s", "milliseconds"),
        ("--binary no-such-etcd", "apt install etcd-server"),
        ("--env simulated", "simulated"),
        (f"--binary {shutil.which('false')}", "pip install '.[etcd]'"),
    ],
)
def test_bad_options_and_missing_software_are_explained(
    options: str, message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: Any
) -> None:
    monkeypatch.setitem(sys.modules, "aetcd", None)
    monkeypatch.setenv("GRPC_ENABLE_FORK_SUPPORT", "0")  # or the target would leave it set
    command = ["run", "--target", "etcd", "--results", str(tmp_path), *options.split()]
    assert run_command(command) == 254
    assert message in capfd.readouterr().err


def test_a_transaction_puts_each_key_once_and_reads_its_own_writes() -> None:
    class InMemory(TransactionClient):
        async def _txn(self, *steps: Any) -> Any:
            self.data, results = {}, []
            for step in steps:
                (request,) = step.values()
                if "value" in request:
                    assert request["key"] not in self.data
                    self.data[request["key"]] = [SimpleNamespace(**request)]
                results.append(self.data.get(request["key"]))
            return True, results

    client = InMemory(("127.0.0.1", 0), public.ClientOptions(node="n1", workload="rw-register"))
    for shape in itertools.product(itertools.product("rw", (0, 1)), repeat=4):
        steps = [[kind, k, i if kind == "w" else None] for i, (kind, k) in enumerate(shape)]
        state, expected = {}, []
        for kind, k, value in steps:
            state |= {k: value} if kind == "w" else {}
            expected.append([kind, k, state.get(k)])
        done = asyncio.run(client.invoke(public.Op(0, 0, "invoke", 0, "txn", [0, steps])))
        assert done.value == [0, expected]
        assert {int(key[-1:]): int(e.value) for key, (e,) in client.data.items()} == state


def test_listings_do_not_need_etcd(monkeypatch: pytest.MonkeyPatch, capfd: Any) -> None:
    def listings() -> str:
        for topic in ("targets", "faults", "faults membership", "faults clock-jump"):
            assert run_command(["list", *topic.split()]) == 0
        return capfd.readouterr().out

    expected, which = listings(), shutil.which
    monkeypatch.setattr(shutil, "which", lambda n, **k: None if n == "etcd" else which(n, **k))
    assert listings() == expected


@pytest.mark.slow
def test_doctor_says_how_to_install_etcd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "aetcd", None)
    monkeypatch.setenv("PATH", str(tmp_path))
    missing = {each.what: each.detail for each in _check_targets() if not each.present}
    assert "apt install etcd-server" in missing["etcd"]
    assert "pip install '.[etcd]'" in missing["aetcd"]


@pytest.mark.real
@pytest.mark.usefixtures("etcd")
class TestCluster:
    @pytest.mark.parametrize(
        ("workload", "fault"),
        [
            ("list-append", ("membership", PRIMARY)),
            soak("lock", ISOLATE_LEADER),
            soak("log", ("compact", PRIMARY)),
            soak("set", ("power-all", {})),
            soak("rw-register", ("failover", {})),
            soak("register", ISOLATE_LEADER),
            soak("register", ("compact", PRIMARY)),
            soak("set", ("failing-sync", PRIMARY)),
        ],
    )
    def test_linearizable_reads_are_valid(self, tmp_path: Path, workload: str, fault: Any) -> None:
        result = run(tmp_path, workload, fault, OVERTIME)
        assert result.code == 0, result.out + result.err
        assert result.effects(fault[0]) == 1
        assert result.results["claims"]["copies"]["valid"] is True

    def test_serializable_reads_are_stale(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        follower = partition_arguments("primary", "replica 1", ["primary", "replica 2"])
        # A write blocks a client of the isolated member, so that member needs many clients.
        options = "--option=reads=serializable", "--concurrency=30"
        result = run(tmp_path, "register", ("partition", follower), *options)
        assert "A stale read" in result.out, result.out + result.err
        monkeypatch.setitem(sys.modules, "aetcd", None)  # checking needs no etcd
        monkeypatch.setenv("PATH", str(tmp_path))
        assert run_command(["check", str(result.folder)]) == result.code == 1

    def test_defragmentation_releases_compacted_revisions(self, tmp_path: Path) -> None:
        steps = [
            {"at_s": 3, "until_s": 3.1, "fault": "compact"},
            {"at_s": 4, "until_s": 4.1, "fault": "defragment"},
        ]
        result = harness(tmp_path, "--target", "etcd", OVERTIME, *plan_options(tmp_path, steps, 5))
        assert result.code == 0, result.out + result.err
        assert result.effects("defragment") == 1

    def test_a_fault_command_receives_its_victim(self, tmp_path: Path) -> None:
        (tmp_path / "own.toml").write_text("""
            target = "etcd"
            nemesis = "own"
            faults.own.victim = "n2"
            [fault-command.own]
            begin = 'cd "$HARNESS_VICTIM_DIR" && test -d etcd && touch active'
            heal = 'rm "$HARNESS_VICTIM_DIR/active"'
            probe = '''test -e "$HARNESS_VICTIM_DIR/../n2/active" -a "$HARNESS_VICTIM" = n2 &&
                echo "$HARNESS_NODES" | grep "n2=$HARNESS_VICTIM_ADDRESS " &&
                echo "$HARNESS_NODES" | grep -v "$HARNESS_VICTIM_ADDRESS_PEER" '''
        """)
        options = "--workload=set", "--rate=50", "--time-limit=2", "--interval=0.7", OVERTIME
        result = harness(tmp_path, str(tmp_path / "own.toml"), *options)
        assert result.folder is not None, result.out + result.err
        assert_valid_unless_overloaded(result.folder)
        assert result.effects("own") >= 1

    def test_an_unknown_flag_is_named(self, tmp_path: Path) -> None:
        result = harness(tmp_path, "--target", "etcd", "--option", "bogus=1")
        assert result.code == 254
        assert "not defined: -bogus" in result.err


@pytest.mark.parametrize("change", [{}, {"value": "Mg=="}, {"mod_revision": "3"}, {"lease": "7"}])
def test_members_are_compared_at_one_revision(
    change: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    entry, revisions, events = {"key": "aDpyMA==", "value": "MQ==", "mod_revision": "2"}, {}, []

    async def reply(env: Any, node: str, *_: Any, **body: Any) -> Any:
        revisions[node] = body.get("revision")
        return {
            "header": {"member_id": node, "revision": "9"},
            "leader": "n2",
            "raftTerm": "1",
            "kvs": [entry | change if node == "n3" else entry],
        }

    monkeypatch.setattr(admin, "request", reply)
    env = SimpleNamespace(nodes=("n1", "n2", "n3"))
    target = SimpleNamespace(current_members=env.nodes)
    probes = admin.EtcdProbes(SimpleNamespace(env=env, target=target, keys={}, note=events.append))
    asyncio.run(probes.compare_replicas())
    assert revisions == {"n2": 0, "n1": "9", "n3": "9"}
    found = [(each.key, each.primary, each.node) for each in events[0].differences]
    assert found == ([("h:r0", "n2", "n3")] if change else [])


@pytest.mark.parametrize("action", [admin.compact_revisions, admin.defragment_member])
def test_an_acknowledgement_is_no_effect(action: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    async def reply(*_: Any, **body: Any) -> Any:
        return {"header": {"revision": "9"}, "dbSize": "4096"}

    monkeypatch.setattr(admin, "request", reply)
    assert not asyncio.run(action(None, "n1")).effective


@pytest.mark.real
@pytest.mark.usefixtures("etcd")
def test_a_running_member_needs_consent_once_it_has_foreign_keys(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("GRPC_ENABLE_FORK_SUPPORT", "0")  # the target would leave it set
    with contextlib.ExitStack() as stack:
        ports = PortReservations()
        stack.callback(ports.close)
        client, peer = (f"http://127.0.0.1:{ports.take()}" for _ in range(2))
        urls = [f"--{flag}-client-urls={client}" for flag in ("listen", "advertise")]
        server = Daemon(["etcd", *urls, f"--listen-peer-urls={peer}"], cwd=tmp_path)
        stack.callback(server.stop)
        spec = public.Spec(
            target="etcd",
            addresses=client.removeprefix("http://"),
            nemesis="own",
            fault_commands={"own": "begin=true;heal=true;probe=true"},
        )

        def put(key: bytes) -> bool:
            body = json.dumps({"key": b64encode(key).decode()}).encode()
            with build_opener(ProxyHandler({})).open(f"{client}/v3/kv/put", body, 10):
                return True

        server.until(lambda: put(b"harness:20270101T000000.000000Z:0"), "etcd did not start")
        pipeline.execute(spec, Run(tmp_path / "empty"), phases=(start,))
        put(b"order")
        with pytest.raises(DataAtRisk, match="1 existing key"):
            pipeline.execute(spec, Run(tmp_path / "refused"), phases=(start,))
        spec = public.Spec(target="etcd", addresses=spec.addresses, nemesis="compact")
        with pytest.raises(DataAtRisk, match="compact discards the earlier revisions"):
            pipeline.execute(spec, Run(tmp_path / "compact"), phases=(start,))

        async def defragment(run) -> None:
            def read():
                return admin.request(run.env, "n1", "kv/range", 5, key=b"order")

            before = (await read())["kvs"]
            assert "bytes_after" in (await run.target.defragment("n1")).measured
            assert (await read())["kvs"] == before

        spec = public.Spec(target="etcd", addresses=spec.addresses, nemesis="defragment")
        pipeline.execute(spec, Run(tmp_path / "defragment"), phases=(start, defragment))

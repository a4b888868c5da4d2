"""Tests that counterexamples are confirmed by replaying them on a fault-free server."""

import shlex
import sys
from pathlib import Path
from typing import Any

import pytest

from harness import pipeline
from harness.history.operations import Op, Pair
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.confirmation.comparison import ReplayComparison, without_traces
from harness.plugins.applications.confirmation.server import FreshServer
from harness.plugins.applications.confirmation.step import reason_to_skip_confirmation
from harness.plugins.applications.history.application import Replayed, TrafficSeen
from harness.plugins.applications.history.script_events import ScriptCall, encoded_call
from harness.plugins.applications.models.keyspace import Keyspace
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.running.final_read import open_authenticated_socket
from harness.redis.client import Credentials
from harness.redis.history.recorded_commands import RecordedCommand
from harness.results import Run
from harness.spec import Spec
from tests.support.exploration import soak
from tests.support.fault_plans import LOSSY_FAILOVER
from tests.support.live_redis import redis_server

APPLICATION = """
import os, sys, time
from tests.plugins.applications.programs.client import Client
client = Client((os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])), 2)
client.send([["SET", "{p}text", "long " * 40]])
client.send([["STRLEN", "{p}text"]])
client.send([["SET", "{p}text", "short"]])
end, number = time.monotonic() + float(sys.argv[1]), 0
while time.monotonic() < end:
    client.send([["SET", f"{{p}}order:{(number := number + 1)}", "paid"]])
    time.sleep(0.02)
"""

SCRIPTS = {
    "config": "return redis.acl_check_cmd('MIGRATE', 'h', 1, 'k', 0, 1) and 1 or 0",
    "default": "if not redis.call('GET', KEYS[1]) then redis.call('SET', KEYS[1], 0) end return 1",
    "library": "#!lua name=l\nredis.register_function('get', "
    "function(keys) return redis.call('GET', keys[1]) end)",
    "#1": encoded_call(ScriptCall(trace=[["GET", "k"], ["SET", "k", "0"]])),
    "#2": encoded_call(ScriptCall(trace=[["GET", "k"]], library="library")),
}


def run_application(folder, target="redis", *, lossy=False, without=()):
    spec = Spec(
        target=target,
        nodes=2 if lossy else 1,
        without=without,
        application=shlex.join([sys.executable, "-S", "-c", APPLICATION, "3" if lossy else "0.1"]),
        application_variables={"PYTHONPATH": str(Path(__file__).parents[4])},
    )
    return pipeline.run(spec, Run(folder), plan=LOSSY_FAILOVER if lossy else None)


def stored_outcomes(folder: Path) -> set[str]:
    events = pipeline.load_checked_run(Run(folder)).recorded.events.of(Replayed)
    return {reply.outcome for event in events for reply in event.what.replies}


@pytest.fixture
def wrong_model(monkeypatch: pytest.MonkeyPatch) -> None:
    """Patch the model so that it disagrees with the server about STRLEN by one."""
    shown = Keyspace.to_history_reply

    def off_by_one(self: Keyspace, arguments: Any, reply: Any) -> Any:
        return shown(self, arguments, reply + 1 if arguments[0] == "STRLEN" else reply)

    monkeypatch.setattr(Keyspace, "to_history_reply", off_by_one)


@pytest.mark.real
@pytest.mark.usefixtures("wrong_model")
@pytest.mark.parametrize("target", ["redis", soak("memorydb")])
def test_a_wrong_model_is_detected(target: str, tmp_path: Path) -> None:
    results = run_application(tmp_path / "run", target)
    assert results.valid == "unknown"
    assert not results.violations
    assert any(Reason.HARNESS_PROBLEM in check.reasons for check in results.claims.values())
    assert "model of the server is wrong about 1 reply: STRLEN" in results.why
    assert pipeline.recheck_run(Run(tmp_path / "run")).results.why == results.why
    assert stored_outcomes(tmp_path / "run") == {"model-defect"}


@pytest.mark.real
@pytest.mark.usefixtures("wrong_model")
@pytest.mark.parametrize(("without", "confirmation"), [((), "measured"), (("INFO",), "confirmed")])
def test_a_lost_write_is_confirmed_despite_a_model_defect(tmp_path, without, confirmation):
    results = run_application(tmp_path / "run", lossy=True, without=without)
    for each in (results, pipeline.recheck_run(Run(tmp_path / "run")).results):
        assert each.claims["kept-writes"].valid is False
        assert each.claims["kept-writes"].evidence["confirmation"] == confirmation
    assert not without or "confirmed" in stored_outcomes(tmp_path / "run")


@pytest.mark.parametrize(
    "given",
    [
        {"addresses": "127.0.0.1:1"},
        {"environment": "docker"},
        {"binary": "n1=old,n2=new"},
        {"options": {"upgrade-to": "new"}},
        {"target": "mine:Target"},
    ],
    ids=str,
)
def test_a_replay_needs_one_local_binary(given: dict[str, Any]) -> None:
    assert reason_to_skip_confirmation(Spec()) is None
    assert reason_to_skip_confirmation(Spec(**given)) is not None


def app_operation(index: int, f: str, arguments: Any, reply: Any, keys: str = "k") -> AppOperation:
    """Return an operation that was recorded `index` seconds after the first one."""
    arguments = tuple(arguments.split()) if isinstance(arguments, str) else arguments
    value = RecordedCommand(arguments, reply, index * 1000, index * 1000 + 1)
    pair = Pair(Op(index, 0, "invoke", 0, f, None))
    names = frozenset(keys.encode().split())
    return AppOperation(f, value, True, index, index, names, False, pair, 0)


@pytest.fixture
def port(tmp_path: Path):
    with redis_server(tmp_path) as number:
        yield number


@pytest.fixture
def server(port: int):
    fresh = FreshServer(
        lambda: open_authenticated_socket(("127.0.0.1", port), Credentials()),
        RecordedCommands.of("Redis 7.0.15"),
        TrafficSeen(scripts=SCRIPTS),
        deadline=float("inf"),
    )
    fresh.begin([])
    yield fresh
    fresh.close()


@pytest.mark.real
@pytest.mark.parametrize(
    ("steps", "outcome"),
    [
        ([("write", "SET k v", "OK"), ("read", "GET k", None)], "confirmed"),
        ([("write", "SET k v EX 900", "OK"), ("read", "TTL k", -1)], "confirmed"),
        ([("write", "BLPOP k 0", ("k", "v"))], "confirmed"),
        ([("write", "XADD k * a 1", "7-0"), ("read", "XLEN k", 0)], "confirmed"),
        ([("write", "SET k v PX 500", "OK"), ("read", "GET k", None)], "inconclusive"),
        ([("write", "SET k v PXAT 9000", "OK"), ("read", "GET k", "v")], "inconclusive"),
        ([("write", "SET k v EX 900", "OK"), ("read", "TTL k", 800)], "inconclusive"),
        ([("write", "SADD k a b c d", 4), ("write", "SPOP k", "a")], "inconclusive"),
        ([("write", "INCR k", 5), ("read", "GET k", "5")], "inconclusive"),
        ([("other", "UNKNOWN k", ("k",)), ("read", "GET k", "v")], "inconclusive"),
    ],
    ids=str,
)
def test_only_a_deterministic_difference_confirms_a_violation(
    server: FreshServer, steps, outcome
) -> None:
    operations = [app_operation(index, *step) for index, step in enumerate(steps)]
    comparison = ReplayComparison(RecordedCommands.of("Redis 7.0.15"), server, operations)
    assert [reply.outcome for reply in comparison.replies({len(steps) - 1})] == [outcome]


@pytest.mark.real
@pytest.mark.parametrize(
    ("call", "reply", "outcome"),
    [("EVALSHA default#1 1 k", 1, "inconclusive"), ("FCALL get#2 1 k", None, "confirmed")],
)
def test_a_script_that_observed_a_loss_is_not_a_model_defect(server, call, reply, outcome) -> None:
    operations = [
        app_operation(0, "write", "SET k v", "OK"),
        app_operation(1, "script", call, reply),
    ]
    model = RecordedCommands.of("Redis 7.0.15")
    model.learn(without_traces(SCRIPTS))
    assert [each.outcome for each in ReplayComparison(model, server, operations).replies({1})] == [
        outcome
    ]


@pytest.mark.real
def test_a_watch_is_replayed(server: FreshServer) -> None:
    operations = [
        app_operation(0, "read", "WATCH 1 k", "OK"),
        app_operation(1, "write", "SET k v", "OK"),
        app_operation(2, "exec", ("EXEC", ("1",), (("GET", "k"),)), ("v",)),
    ]
    (reply,) = ReplayComparison(RecordedCommands.of("Redis 7.0.15"), server, operations).replies(
        {2}
    )
    assert (reply.outcome, reply.reply) == ("confirmed", None)


@pytest.mark.real
def test_administrative_commands_and_migrate_are_never_sent(server: FreshServer) -> None:
    others = "SHUTDOWN", "NEW k", "MOVE k 1", "COPY k l DB 1", "FUNCTION FLUSH", "FCALL f#9 1 k"
    for text in ("migrate h 1 k 0 1", "CONFIG SET dir k", "REPLICAOF h 1", *others):
        alone = app_operation(0, "write", text, "OK")
        inside = app_operation(0, "exec", ("EXEC", (), (("GET", "k"), alone.value.args)), None)
        assert not server.can_send(alone)
        assert not server.can_send(inside)
    assert server.send(app_operation(0, "script", "EVALSHA config 0", None)) == 0

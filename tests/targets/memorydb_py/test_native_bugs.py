"""Tests the deliberate bugs of the native fast path, and how hunts and selftest treat that path."""

import contextlib
import json
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.campaigns import selftest
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.page import PAGE, write_page
from harness.campaigns.outcome import RunSummary
from harness.cli import hunt, run_command
from harness.cli.output import screen
from harness.errors import UsageError
from harness.redis.bench import servers
from harness.running.building.assembly import assemble
from harness.spec import Spec
from targets.bugs import ActiveBug
from targets.memorydb_py.bugs.native import BUGS
from targets.servers.fast_path import AVAILABLE
from tests.support.conditions import wait_until
from tests.support.live_redis import Redis
from tests.support.runs.hunts import read_page_text

pytestmark = pytest.mark.skipif(not AVAILABLE, reason="the native fast path requires epoll")
BUG = "native-reads-not-held"
LONG_LEASE = ("lease-ms=60000", "backoff-ms=70000")


@pytest.fixture
def without_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator:
    """Starts a node with a bug, and pauses its log. Returns two idle clients and a hit counter."""
    configure = servers._configure_memorydb

    def start(bug: str, *options: str):
        def with_bug(*args):
            server = configure(*args)
            server.commands["n1"] += ["--bug", bug]
            return server

        def hits() -> int:
            log = (server.folder / "n1.log").read_text()
            return ActiveBug(BUGS, bug, simulated=False).hits([log])

        monkeypatch.setattr(servers, "_configure_memorydb", with_bug)
        (server,) = stack.enter_context(servers.running([servers.REFERENCE], tmp_path, options))
        clients = [stack.enter_context(contextlib.closing(Redis(server.port))) for _ in range(2)]
        for client in clients:
            client.call("PING")
        for az in server.processes[:3]:
            az.send_signal(signal.SIGSTOP)
        return *clients, hits

    with contextlib.ExitStack() as stack:
        yield start


# test_fast_path.py has the correct twins of these three tests.
@pytest.mark.real
def test_only_the_uncommitted_read_is_a_hit(without_log) -> None:
    writer, reader, hits = without_log("native-reads-not-held", *LONG_LEASE)
    writer.send("SET", "a", "1")
    wait_until(lambda: reader.call("GET", "a") == b"$1\r\n1\r\n")
    assert reader.call("GET", "clean") == b"$-1\r\n"
    assert hits() == 1


@pytest.mark.real
def test_write_is_acknowledged_without_the_log(without_log) -> None:
    writer, _, hits = without_log("native-replies-released-early", *LONG_LEASE)
    assert writer.call("STRLEN", "a") == b":0\r\n"
    assert writer.call("SET", "a", "1") == b"+OK\r\n"
    assert hits() == 1


@pytest.mark.real
def test_only_get_is_served_without_a_lease(without_log) -> None:
    reader, _, hits = without_log("native-lease-not-checked", "lease-ms=1000", "backoff-ms=1100")
    time.sleep(1.2)  # a lease expires by time alone
    assert reader.call("GET", "a") == b"$-1\r\n"
    assert reader.call("STRLEN", "a").startswith(b"-CLUSTERDOWN")
    assert hits() == 1


@pytest.mark.parametrize("bug", BUGS)
def test_simulation_refuses_a_native_bug(tmp_path: Path, bug: str) -> None:
    with pytest.raises(UsageError, match=f"--bug {bug} .* pass --env local"):
        assemble(Spec(target="memorydb", environment="simulated", bug=bug), tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("terminal", [False, True])
@pytest.mark.parametrize(
    ("arguments", "environment", "has_gap"),
    [
        ("memorydb", "simulated", True),
        ("memorydb --bug reads-not-held", "simulated", True),
        ("memorydb --env local", "local", False),
        (f"memorydb --bug {BUG}", "local", False),
        ("redis-model", "simulated", False),
    ],
)
def test_only_a_simulated_hunt_reports_the_native_path_as_untested(
    tmp_path, monkeypatch, capsys, arguments: str, environment: str, has_gap: bool, terminal: bool
) -> None:
    def without_runs(state, *_):
        hunt.STATE.write(tmp_path, state)
        write_page(state, tmp_path)
        return state

    monkeypatch.setattr(hunt, "_run_hunt", without_runs)
    monkeypatch.setattr(screen, "is_terminal", lambda *_, **__: terminal)
    run_command(["hunt", "--results", str(tmp_path), "--target", *arguments.split()])
    assert hunt.STATE.read(tmp_path).asked.spec.environment == environment
    asked = json.loads((tmp_path / "hunt.json").read_text())["asked"]
    assert ("fast path" in asked["unsimulated"]) == has_gap
    for text in (capsys.readouterr().out, read_page_text(tmp_path / PAGE)):
        assert ("hunt with --env local" in " ".join(text.split())) == has_gap

    stored = json.loads((tmp_path / "hunt.json").read_text())
    del stored["asked"]["unsimulated"]  # as release 0.5 wrote it
    (tmp_path / "hunt.json").write_text(json.dumps(stored))
    run_command(["hunt", "--resume", str(tmp_path)])
    assert hunt.STATE.read(tmp_path).asked.unsimulated == asked["unsimulated"]


OUTCOMES = {
    "valid": {"verdict": True},
    "unknown": {"verdict": "unknown"},
    "stale": {"verdict": False, "violations": [("linearizable", "")], "bug_hits": 1},
    "slow": {"verdict": False, "violations": [("responsive", "")], "bug_hits": 1},
    "untriggered": {"verdict": False, "violations": [("linearizable", "")], "bug_hits": 0},
}


@pytest.mark.parametrize(
    ("with_bug", "without_bug", "found", "accused"),
    [
        ("stale stale", "valid", True, False),
        ("stale valid slow stale", "unknown valid", True, False),
        ("stale valid valid valid stale", "valid valid", True, False),
        ("stale", "unknown slow", False, True),
        ("untriggered", "", False, True),
        ("stale", "unknown unknown unknown", False, False),
        ("stale valid slow untriggered", "valid", False, False),
    ],
)
def test_real_failure_counts_if_it_recurs_and_the_correct_server_passes(
    tmp_path, monkeypatch, with_bug: str, without_bug: str, found: bool, accused: bool
) -> None:
    script, runs = {BUG: with_bug.split(), None: without_bug.split()}, []

    def run_one(spec: Spec, folder: Path) -> RunSummary:
        runs.append(spec.environment)
        return RunSummary(spec=spec, **OUTCOMES[script[spec.bug].pop(0)])

    def generator(target: str, seed: int, fixed: dict) -> Mock:
        return Mock(SpecGenerator, next=lambda: Spec(target=target, **fixed))

    monkeypatch.setattr(selftest, "SpecGenerator", generator)
    monkeypatch.setattr(selftest, "run_one", run_one)
    monkeypatch.setattr(selftest, "cpu_time", lambda: len(runs))
    checked = Mock(results=Mock(gate=()))
    monkeypatch.setattr(selftest, "pipeline", Mock(load_checked_run=lambda run: checked))
    budget_s = sum(map(len, script.values()))
    result = selftest.find_bug(selftest.BugSearch("memorydb", BUG, 0, budget_s), tmp_path)
    assert (result.found, result.accused, result.cpu_s) == (found, accused, len(runs))
    assert found or accused or "could not be attributed" in result.error
    assert set(runs) == {"local"}
    assert not any(script.values())

"""The commands work with real servers in the simulator, and every output says what is modelled."""

import itertools
import json
import re
import signal
import tempfile
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

import harness
from harness.campaigns import replay
from harness.cli import run_command, verifying_replay
from harness.cli.output import screen
from harness.errors import EnvironmentFailed
from harness.results import find_run
from harness.results.listing import entries
from harness.running.events import PhaseBegan
from harness.simulation.lockstep import process
from harness.wording.simulation import FORCED_SETTING, SYNC_TIME
from targets.replicated.simulation import FORCED_SETTINGS
from tests.conftest import ROOT, processes_using_folder, require_server_binary
from tests.simulation.real_servers.binaries import binary_named

# The replica n2 is promoted while the isolated primary still acknowledges writes.
LOSS = [
    {"at_s": 0.5, "fault": "partition-primary", "until_s": 2},
    {"at_s": 1.5, "fault": "failover", "until_s": 1.8},
]
SHORT = "--env simulated --workload set --seed 1 --rate 50 --time-limit 2.5"
VALID = f"run --target valkey {SHORT}"
INVALID = f"{VALID} --plan loss.json"
SERVER = r"Valkey 9\.1\.\d+ in the simulator"


@pytest.fixture
def command(tmp_path, monkeypatch, capsys):
    """A function that runs a command line in `tmp_path`, and returns (exit code, out, err)."""
    binary_named("valkey-9.1")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "loss.json").write_text(json.dumps(LOSS))

    def run(line):
        return run_command(line.split()), *capsys.readouterr()

    return run


def latest(tmp_path):
    return find_run(tmp_path / "results/latest")


def stored_outcome(tmp_path):
    return json.loads(latest(tmp_path).verification.read_text())["identical"]


def test_the_wording_has_the_values_that_the_simulator_uses():
    assert [f"{name} {value}" for name, (value,) in FORCED_SETTINGS.items()] == [FORCED_SETTING]
    source = (ROOT / "harness/native/lockstep/files.c").read_text()
    found = re.search(r"MIN_SYNC_NS = (\d+) \* MICROSECOND, MAX_SYNC_NS = (\d+) \* MILLI", source)
    assert f"{int(found[1]) / 1000:g} to {found[2]} ms" == SYNC_TIME


@pytest.mark.simulated_servers
class TestOutputs:
    def test_every_output_of_a_run_names_the_simulation(self, command, tmp_path):
        network = "--env-option latency=2ms --env-option jitter=0.5ms"
        code, out, err = command(f"{VALID} {network} -v --junit junit.xml --summary summary.md")
        folder = latest(tmp_path)
        results = folder.read_results()
        assert code == 0
        assert re.search(SERVER, out.splitlines()[0])
        assert re.search(SERVER, err.splitlines()[-1])
        assert re.match(SERVER, results.simulation)
        assert "2 ms of network latency, usually up to 0.5 ms of jitter" in results.simulation
        assert out.count(results.simulation) == 1
        assert results.simulation in folder.report.read_text()
        assert results.simulation in (tmp_path / "summary.md").read_text()
        junit = ET.parse(tmp_path / "junit.xml").find(".//property[@name='simulation']")
        assert junit.get("value") == results.simulation
        latencies = [row.text for row in results.measurements if "p99" in row.text]
        assert latencies
        assert all("ms (modelled)" in text for text in latencies)
        assert not folder.verification.exists()

    def test_a_matrix_and_a_comparison_name_the_simulation(self, command, tmp_path):
        code, out, _ = command(f"matrix --target valkey {SHORT} --plan loss.json --jobs 1")
        note = f"The latency and throughput of {SERVER} are modelled"
        assert code == 1
        assert re.search(note, " ".join(out.split()))
        (page,) = tmp_path.glob("results/matrix/2*/index.html")
        assert re.search(note, page.read_text())
        assert not list(tmp_path.rglob("replay.json"))
        (run,) = entries(page.parent)
        assert re.fullmatch(SERVER, run.servers)
        code, out, _ = command(f"compare {page.parent} {page.parent}")
        assert code == 0
        assert re.search(note, " ".join(out.split()))


@pytest.mark.simulated_servers
class TestVerifyingReplay:
    def test_an_invalid_run_with_a_password_is_replayed(self, command, tmp_path):
        code, out, err = command(f"{INVALID} --user alice --password given-secret")
        assert code == 1
        assert out.splitlines()[-1] == "checked a replay of this run was identical"
        assert err.splitlines()[-1].startswith("failed (exit code 1): invalid")
        assert stored_outcome(tmp_path) is True

    def test_the_trace_does_not_depend_on_the_password(self, command, tmp_path):
        hashes = []
        for password in "first-secret", "a-longer-secret":
            command(f"{VALID} --password {password}")
            hashes.append(latest(tmp_path).read_hashes())
        assert hashes[0] == hashes[1]

    def test_a_replay_uses_the_stored_configuration(self, command, tmp_path):
        (tmp_path / "my.conf").write_text("repl-diskless-sync-delay 0\n")
        command(f"{VALID} --config my.conf")
        (tmp_path / "my.conf").write_text("repl-diskless-sync-delay 0\nhz 50\n")
        code, out, _ = command("replay results/latest")
        assert (code, out.split()[0]) == (0, "identical")

    @pytest.fixture
    def other_seed(self, monkeypatch):
        execute = replay.execute
        monkeypatch.setattr(
            replay, "execute", lambda spec, *a, **k: execute(replace(spec, seed=2), *a, **k)
        )

    def test_a_difference_keeps_the_verdict_and_the_json(self, command, tmp_path, other_seed):
        code, out, err = command(f"{INVALID} --json")
        printed = json.loads(out)
        assert (code, printed["verdict"]) == (1, "invalid")
        assert re.match(SERVER, printed["simulation"])
        assert "a replay differed from this run" in err
        assert latest(tmp_path).read_results().valid is False
        assert stored_outcome(tmp_path) is False

    def test_a_terminal_ends_with_the_outcome(self, command, monkeypatch, other_seed):
        monkeypatch.setattr(screen, "is_terminal", lambda stream=None: stream is None)
        code, out, err = command(f"{INVALID} --expect invalid")
        assert code == 0
        assert re.search(r"\nwarning a replay differed.*\n( .*\n)*\Z", out)
        assert err.splitlines()[-1].startswith("passed (exit code 0): invalid, but")

    def test_ctrl_c_keeps_the_result(self, command, tmp_path, monkeypatch):
        execute = replay.execute

        phases = itertools.count(1)
        (tmp_path / "replays").mkdir()
        monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "replays"))

        def interrupt_once(event):
            if isinstance(event, PhaseBegan) and next(phases) == 5:  # the servers are running
                signal.raise_signal(signal.SIGINT)

        monkeypatch.setattr(
            replay, "execute", lambda *a, **k: execute(*a, **k, listeners=[interrupt_once])
        )
        previous = signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            code, out, _ = command(f"{INVALID} --junit junit.xml")
        finally:
            signal.signal(signal.SIGINT, previous)
        assert code == 1
        assert "the verifying replay was interrupted" in out
        assert ET.parse(tmp_path / "junit.xml").find("testsuite").get("errors") == "0"
        assert stored_outcome(tmp_path) is None
        assert not processes_using_folder(tmp_path / "replays")

    def test_an_error_keeps_the_result(self, command, monkeypatch):
        def fail(*args, **kwargs):
            raise EnvironmentFailed("n1 escaped")

        monkeypatch.setattr(replay, "execute", fail)
        code, out, _ = command(INVALID)
        assert code == 1
        assert "the verifying replay failed (n1 escaped)" in out

    @pytest.mark.parametrize(
        ("limit", "value", "form"), [("MAX_TIME_LIMIT_S", 2, ""), ("MAX_OPERATIONS", 50, "--json")]
    )
    def test_a_long_run_is_left_to_the_command(
        self, command, tmp_path, monkeypatch, limit, value, form
    ):
        monkeypatch.setattr(verifying_replay, limit, value)
        monkeypatch.setattr(replay, "execute", lambda *a, **k: pytest.fail("the run was replayed"))
        code, out, err = command(f"{INVALID} {form}")
        assert code == 1
        note = re.search(
            r"no replay verified this run.*`harness replay (.*)`", err if form else out
        )
        assert (tmp_path / note[1]).samefile(latest(tmp_path).path)
        assert stored_outcome(tmp_path) is None

    def test_a_series_is_not_replayed(self, command, tmp_path):
        assert command(f"{INVALID} --runs 2")[0] == 1
        assert not list(tmp_path.rglob("replay.json"))


@pytest.mark.simulated_servers
class TestCommands:
    def test_replay_notes_another_binary(self, command, tmp_path):
        original = require_server_binary("valkey-9.1")
        (tmp_path / "redis.conf").write_text("appendonly yes\njemalloc-bg-thread yes\n")
        assert command(f"{VALID} --binary {original} --config redis.conf --trace")[0] == 0
        code, out, _ = command("replay results/latest")
        assert code == 0
        assert re.fullmatch(f"identical .*; {SERVER}\n", out)
        folder = latest(tmp_path)
        record = json.loads(folder.test.read_text())
        versions = record["environment"]["binaries"]["versions_by_sha256"]
        ((digest, version),) = versions.items()
        record["environment"]["binaries"]["versions_by_sha256"] = {"0" * 64: version}
        folder.test.write_text(json.dumps(record))
        out = " ".join(command("replay results/latest")[1].split())
        assert f"was {version} (SHA-256 000000000000)" in out
        assert f"is {version} (SHA-256 {digest[:12]})" in out

    def test_an_upgrade_records_both_binaries(self, command, tmp_path):
        old, new = require_server_binary("redis-7.0"), require_server_binary("valkey-9.1")
        upgrade = f"--binary {old} --option upgrade-to={new} --nemesis upgrade"
        code, out, _ = command(f"run --target redis {SHORT} {upgrade} --time-limit 15")
        assert code == 0
        assert re.search(rf"Redis 7\.0\.\d+ and {SERVER}", out.splitlines()[0])
        assert command("replay results/latest")[0] == 0

    def test_a_loss_shrinks_to_a_few_operations(self, command):
        assert command(INVALID)[0] == 1
        code, out, _ = command("shrink results/latest")
        assert code == 0
        assert int(re.search(r"after +(\d+) operation", out)[1]) <= 3
        assert re.search(SERVER, out)

    def test_the_library_runs_a_simulation(self, command):
        spec = harness.Spec(target="valkey", env="simulated", time_limit_s=2, rate=100, seed=1)
        results = harness.run(spec)
        assert results.valid is True
        assert re.match(SERVER, results.simulation)

    @pytest.mark.parametrize(
        "line",
        [
            "up --target valkey --env simulated",
            "run --target valkey --env simulated --application true",
            "run --target valkey --env simulated --driver redis-py",
            "run --target redis --env simulated --command {port}",
        ],
    )
    def test_external_programs_are_refused(self, command, tmp_path, line):
        code, _, err = command(line)
        assert code == 254
        assert "use --env local" in err
        assert not list(tmp_path.rglob("history.jsonl"))

    def test_a_platform_without_the_library_runs_everything_else(self, command, monkeypatch):
        monkeypatch.setattr(process, "LIBRARY", "missing.so")
        code, _, err = command(VALID)
        assert code == 254
        assert "use --env local" in err
        assert command(f"run --target redis-model {SHORT}")[0] == 0
        code, out, _ = command("list targets")
        assert code == 0
        rows = dict(re.findall(r"^ *(valkey|redis-model) (.*(?:\n {6,}.*)*)", out, re.MULTILINE))
        assert "simulated" not in rows["valkey"].rpartition("(")[2]
        assert "simulated" in rows["redis-model"].rpartition("(")[2]
        assert command("list")[::2] == (0, "")

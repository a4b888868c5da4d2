"""A seed gives the same simulated run in any process, Python version or RESP parser."""

import asyncio
import itertools
import json
import os
import random
import re
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from harness.campaigns.replay import first_difference, replay
from harness.cli import run_command
from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.pipeline import execute
from harness.results import Run, find_run
from harness.spec import Spec
from targets.replicated.redis_model.target import RedisModel
from tests.support.exploration import seeds, soak

SCRIPT = Path(__file__).parents[1] / "support" / "simulated_run.py"
SEEDS = seeds(30, nightly=30)
# The paths of other interpreters that have this project installed.
OTHER_PYTHONS = [path for path in os.environ.get("HARNESS_PYTHONS", "").split(os.pathsep) if path]


def make_spec(seed: int, **options) -> Spec:
    """Return the spec of a two-second simulated run whose seed selects workload and faults."""
    options.setdefault("nemesis", "all")
    options.setdefault(
        "workload", ["register", "wait", "replica-reads", "set", "counter"][seed % 5]
    )
    if options["workload"] == "register":
        options["keys"] = 20
    return Spec(
        target="redis-model",
        environment="simulated",
        seed=seed,
        time_limit_s=2,
        rate=100,
        **options,
    )


def hashes_in_new_process(
    tmp_path: Path, run_spec: Spec, *flags: str, python: str = sys.executable
):
    """Execute a run in a new process with a random PYTHONHASHSEED; return its output's hashes."""
    folder = tmp_path / f"run-{random.getrandbits(40)}"
    command = [python, str(SCRIPT), str(folder), msgspec.json.encode(run_spec).decode(), *flags]
    env = {**os.environ, "PYTHONHASHSEED": str(random.randrange(2**32))}
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def hashes_in_this_process(tmp_path: Path, run_spec: Spec) -> dict:
    run = Run(tmp_path / f"here-{random.getrandbits(40)}")
    execute(run_spec, run)
    hashes: dict = msgspec.to_builtins(run.read_hashes())
    return hashes


@pytest.mark.system
@pytest.mark.parametrize(
    ("python", "seed"),
    [
        *(soak(sys.executable, seed) for seed in (SEEDS[0], *SEEDS[2:])),
        (sys.executable, SEEDS[1]),  # in CI an odd seed, which also compares the two parsers
        *(soak(python, seed) for python in OTHER_PYTHONS for seed in SEEDS[:5]),
    ],
    ids=lambda value: "this Python" if value == sys.executable else None,
)
def test_fresh_processes_give_the_same_run(tmp_path: Path, python: str, seed: int) -> None:
    first = hashes_in_this_process(tmp_path, make_spec(seed))
    assert first["events"] > 500
    flags = ["no-hiredis"] if seed % 2 else []
    assert hashes_in_new_process(tmp_path, make_spec(seed), *flags, python=python) == first


@pytest.mark.system
def test_a_seed_gives_the_same_run_twice_and_other_seeds_give_other_runs(tmp_path: Path) -> None:
    runs = [hashes_in_this_process(tmp_path, make_spec(seed)) for seed in seeds(3, 25)]
    assert [hashes_in_this_process(tmp_path, make_spec(seed)) for seed in seeds(3, 25)] == runs
    assert len({run["trace"] for run in runs}) == len(runs)


def run_from_command_line(tmp_path: Path, *options: str) -> Path:
    code = run_command(
        [
            "run",
            "--target",
            "redis-model",
            "--env",
            "simulated",
            "--workload",
            "set",
            "--nemesis",
            "partition",
            "--time-limit",
            "2",
            "--rate",
            "50",
            "--seed",
            "7",
            "--results",
            str(tmp_path / "results"),
            *options,
        ]
    )
    assert code == 0
    return tmp_path / "results" / "latest"


@pytest.mark.system
def test_replay_reports_an_identical_run_with_its_hashes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = run_from_command_line(tmp_path)
    capsys.readouterr()
    assert run_command(["replay", str(run)]) == 0
    hashes = find_run(run).read_hashes()
    out = capsys.readouterr().out
    assert out.startswith("identical")
    assert hashes.history in out
    assert hashes.trace in out


class Planted(RedisModel):
    """A nondeterministic target: it sends one ECHO whose argument counts this process's runs."""

    runs = itertools.count()

    def open_to(self, node: str, client_host: str, *, readonly: bool = False):
        connection = super().open_to(node, client_host, readonly=readonly)
        call = connection.call

        async def call_with_extra_echo(*command):
            if command[0] == "SADD" and int(command[2]) == 10:
                await connection.call_before("ECHO", f"{next(self.runs):04}")
            return await call(*command)

        connection.call_before = call  # type: ignore[attr-defined]
        connection.call = call_with_extra_echo  # type: ignore[method-assign]
        return connection


@pytest.mark.system
@pytest.mark.parametrize("trace", [False, True], ids=["without a trace", "with a trace"])
def test_replay_finds_a_planted_source_of_randomness(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch, trace: bool
) -> None:
    base_spec = make_spec(7, workload="set", nemesis="none")
    planted = msgspec.structs.replace(base_spec, target="tests.campaigns.test_replays:Planted")
    execute(planted, Run(tmp_path / "run"), trace=trace)
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]))
    assert run_command(["replay", str(tmp_path / "run")]) == 1
    out = capsys.readouterr().out
    assert "different" in out
    assert "first difference in the trace" in out
    differing_lines = re.findall(r"\n  - (\d.*)\n  \+ (\d.*)\n", out)  # pairs of trace lines
    assert differing_lines
    for one, other in differing_lines:
        assert re.search(r" c\d>n1 #\d+ data \d+ ", one), "the difference must be client data"
        assert one.split()[:4] == other.split()[:4], "time and connection must be the same"
        assert one.split()[5] != other.split()[5], "the bytes must differ"


def test_the_first_difference_is_shown_with_the_ten_lines_before(tmp_path: Path) -> None:
    one, other = tmp_path / "one", tmp_path / "other"
    one.write_text("".join(f"line {i}\n" for i in range(30)))
    other.write_text(one.read_text().replace("line 20", "line twenty"))
    found = first_difference("history", one, other)
    assert found is not None
    assert (found.line, found.first, found.second) == (21, "line 20", "line twenty")
    assert list(found.before) == [f"line {i}" for i in range(10, 20)]
    other.write_text("".join(f"line {i}\n" for i in range(5)))
    found = first_difference("history", one, other)
    assert found is not None
    assert (found.line, found.first, found.second) == (6, "line 5", None)
    assert first_difference("history", one, one) is None


@pytest.mark.system
def test_replay_notices_a_history_that_was_changed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = run_from_command_line(tmp_path)
    history = (run / "history.jsonl").read_text().splitlines(keepends=True)
    (run / "history.jsonl").write_text("".join([*history[:50], *history[51:]]))
    capsys.readouterr()
    assert run_command(["replay", str(run)]) == 1
    out = capsys.readouterr().out
    assert "first difference in the history, line 51" in out


class Hangs(RedisModel):
    """A target whose wait for recovery hangs forever if it begins after 10 s of virtual time."""

    async def settle(self, timeout_s: float) -> None:
        if self.env.now() > 10**10:
            await asyncio.Event().wait()
        await super().settle(timeout_s)


@pytest.mark.system
def test_a_run_that_ended_in_a_livelock_replays(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = Run(tmp_path / "run")
    run_spec = Spec(
        target="tests.campaigns.test_replays:Hangs",
        environment="simulated",
        nemesis="kill",
        time_limit_s=12,
        rate=20,
        workload="set",
        nodes=1,
    )
    with pytest.raises(EnvironmentFailed, match="the harness received no event"):
        execute(run_spec, run)
    assert run_command(["replay", str(run.path)]) == 0
    out = capsys.readouterr().out
    assert "note: the replay failed: the simulation is stuck: the harness received no" in out
    assert "identical" in out


def make_run_record(run_spec: Spec, *, simulated: bool) -> RunRecord:
    return RunRecord(
        spec=run_spec,
        command=run_spec.command(),
        target=TargetInfo(target=run_spec.target, version="1"),
        environment=EnvironmentInfo(environment=run_spec.environment, simulated=simulated),
    )


def test_only_simulated_runs_replay(tmp_path: Path) -> None:
    run = Run(tmp_path / "run")
    run.create()
    run.write_record(make_run_record(Spec(), simulated=False))
    with pytest.raises(UsageError, match="only simulated runs"):
        replay(run)


def test_an_interrupted_run_can_not_be_replayed(tmp_path: Path) -> None:
    run = Run(tmp_path / "run")
    run.create()
    run.write_record(make_run_record(make_spec(1), simulated=True))
    with pytest.raises(UsageError, match="the run was interrupted"):
        replay(run)


@pytest.mark.system
def test_malformed_hashes_are_one_line_of_error(tmp_path: Path, capsys) -> None:
    run = run_from_command_line(tmp_path)
    for content in ("[]", "{}", '{"history": 1}', "nonsense"):
        (run / "hashes.json").write_text(content)
        capsys.readouterr()
        assert run_command(["replay", str(run)]) == 254, content
        assert capsys.readouterr().err.count("\n") == 1, content


@pytest.mark.system
def test_replay_reports_that_the_code_has_changed(tmp_path: Path, capsys) -> None:
    """After a code change, two replays match each other but differ from the original run."""
    run = run_from_command_line(tmp_path)
    hashes, test = run / "hashes.json", run / "test.json"
    hashes.write_text(hashes.read_text().replace('"trace": "', '"trace": "0'))
    test.write_text(re.sub(r'"code": "\w+"', '"code": "of another day"', test.read_text()))
    capsys.readouterr()
    assert run_command(["replay", str(run)]) == 1
    out = capsys.readouterr().out
    assert "note: code was of another day in the original run, but is" in out
    assert "note: two replays match each other but differ from the original run" in out


@pytest.mark.system
def test_a_trace_contains_messages_disks_roles_and_faults(tmp_path: Path) -> None:
    run = run_from_command_line(tmp_path, "--trace", "--option", "appendonly=yes")
    trace = (run / "trace.log").read_text()
    for what in (
        " disk n1 append ",
        " disk n1 fsync ",
        " role: primary",
        " role: replica of n1",
        " cut ",
        " data ",
        "clients begin: 0 s of the history",
    ):
        assert what in trace, what
    times = [float(line.split()[0]) for line in trace.splitlines()]
    assert times == sorted(times)

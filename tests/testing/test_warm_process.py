"""A forked command equals a new process, depends on no earlier one, and never outlives pytest."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.process_tree import status
from harness.inputs.search_path import python_command
from harness.results import Run
from harness.testing.warm_process import WarmProcess, run_forked
from tests.support.conditions import wait_until
from tests.support.cpu_time import cpu_seconds
from tests.support.exploration import soak
from tests.support.runs.command_line import HARNESS
from tests.support.runs.warm import run_warm

EXTENSIONS = Path(__file__).parents[1] / "extensions"
PYTEST = [sys.executable, "-m", "pytest", "-p", "no:valkey", "-p", "no:anyio"]

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a fork server"),
]


def run_pytest(folder, *options):
    """Run pytest with the probe, and wait until the processes that the probe saw have exited."""
    shutil.copy(EXTENSIONS / "marker_probe.py", folder)
    (folder / "pytest.ini").touch()
    done = subprocess.run([*PYTEST, *options], cwd=folder, capture_output=True, text=True)
    assert (folder / "pids").exists(), done.stdout + done.stderr
    wait_until(lambda: not any(status(int(pid)) for pid in (folder / "pids").read_text().split()))
    return done


@pytest.mark.parametrize("workers", [soak(0), 1, soak(2)])
def test_a_marker_does_not_depend_on_earlier_markers(tmp_path, workers):
    shutil.copy(EXTENSIONS / "marker_sequence.py", tmp_path / "test_sequence.py")
    done = run_pytest(tmp_path, *(["-n", str(workers), "--dist", "each"] if workers else []))
    copies = workers or 1
    assert f"{5 * copies} passed, {3 * copies} xfailed" in done.stdout, done.stdout
    assert len((tmp_path / "pids").read_text().splitlines()) == 8 * copies
    runs = [Run(each) for each in tmp_path.glob("results/*/2*") if Run(each).results.exists()]
    assert len(runs) == 5 * copies
    assert all(run.read_hashes() == runs[0].read_hashes() for run in runs)


ENDED_SESSION = """
import os, pytest
os.environ |= {{"STATE_FILE": "state", "PROBE_SIGNAL": f"{} {{os.getpid()}}"}}

@pytest.mark.harness(target="marker_probe:Probe", env="simulated")
def test_run(): ...
"""


@pytest.mark.parametrize(("name", "code"), [("SIGKILL", -signal.SIGKILL), soak("SIGINT", 2)])
def test_a_hanging_run_ends_with_pytest(tmp_path, name, code):
    handler = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)"
    (tmp_path / "test_ended.py").write_text(handler + ENDED_SESSION.format(name))
    assert run_pytest(tmp_path).returncode == code


def test_changes_to_start_up_files_and_variables_take_effect(tmp_path):
    (tmp_path / "show.py").write_text(
        "import os, sys\nfrom harness.registry import names\n"
        "print(getattr(sys, 'custom', ''), 'mine' in names('harness.targets'), sys.flags.dev_mode)"
    )
    env = {**os.environ, "PYTHONPATH": str(tmp_path)}
    with contextlib.closing(WarmProcess(python_command("harness.testing.warm_server"))) as warm:

        def shown():
            return run_forked(warm.connect(env), python_command("show"), tmp_path, env).stdout

        assert shown() == " False False\n"
        (metadata := tmp_path / "mine-1.dist-info").mkdir()
        (metadata / "entry_points.txt").write_text("[harness.targets]\nmine = mine:Mine\n")
        assert shown() == " True False\n"
        env["PYTHONDEVMODE"] = "1"
        for text in ("first", "edited"):
            (tmp_path / "sitecustomize.py").write_text(f"import sys; sys.custom = {text!r}")
            assert shown() == f"{text} True True\n"


STATE = """
import json, os, signal, sys, time
print(json.dumps({
    "argv": sys.argv, "path": sorted(sys.path), "folder": os.getcwd(), "stdin": sys.stdin.read(),
    "env": dict(os.environ), "descriptors": sorted(os.listdir("/proc/self/fd")),
}))
print("é" * 100_000, file=sys.stderr)
sys.exit(3)
"""


def test_a_fork_has_the_state_and_the_output_of_a_new_process(tmp_path):
    (tmp_path / "state.py").write_text(STATE)
    argv, env = [sys.executable, str(tmp_path / "state.py"), "a b"], {**os.environ, "OWN": "1"}
    forked = run_warm(argv, cwd=tmp_path, env=env)
    new = subprocess.run(argv, cwd=tmp_path, env=env, input="", capture_output=True, text=True)
    assert json.loads(forked.stdout) == json.loads(new.stdout)
    assert (forked.returncode, forked.stderr) == (3, new.stderr)


@pytest.mark.parametrize(
    "code", ["import mine", "import atexit; atexit.register(print, 'saved')", "print('saved')"]
)
def test_a_fork_finishes_its_output_at_exit(tmp_path, code):
    (tmp_path / "mine.py").write_text("log = open(1, 'w', closefd=False); log.write('saved\\n')")
    (tmp_path / "main.py").write_text(f"{code}; raise SystemExit(3)")
    done = run_warm([sys.executable, tmp_path / "main.py"])
    assert (done.returncode, done.stdout) == (3, "saved\n")


def test_a_forked_run_is_replayed_identically_by_a_new_process(tmp_path):
    run = "run --target memorydb --env simulated --time-limit 1 --rate 100 --seed 1"
    assert run_warm([*HARNESS, *run.split()], cwd=tmp_path).returncode == 0
    replay = subprocess.check_output([*HARNESS, "replay", "results/latest"], cwd=tmp_path)
    assert replay.startswith(b"identical")


def test_a_command_is_stopped_at_its_timeout_and_its_cpu_time_counts(tmp_path):
    script = tmp_path / "busy.py"
    script.write_text("import sys, time\nwhile time.process_time() < float(sys.argv[1]): pass")
    with pytest.raises(subprocess.TimeoutExpired):
        run_warm([sys.executable, script, 600], timeout=0.05)
    before = cpu_seconds()
    assert run_warm([sys.executable, script, 0.2]).returncode == 0
    assert cpu_seconds() - before > 0.15

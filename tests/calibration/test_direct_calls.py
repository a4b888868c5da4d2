"""By default, the verdict on a user's database does not depend on how its calls are intercepted."""

import json
import platform
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.calibration.runs import INVALID, UNKNOWN, VALID, Outcome, Scenario, run
from tests.calibration.systems import Change
from tests.support.exploration import soak

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(sys.platform != "linux", reason="the interceptors are for Linux"),
]
on_x86 = pytest.mark.skipif(
    platform.machine() != "x86_64", reason="the instruction is that of x86-64"
)
DIRECT_CALL = """
long direct(long number, long a, long b, long c) {
  __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c) : "rcx", "r11", "memory");
  return number;
}
"""
# An embedded store of sets, which overwrites the slots of a preallocated file and never listens.
PYTHON_STORE = """
import ctypes, json, os, sys, time
WRITE, FSYNC, SLOT = 1, 74, 64
direct = ctypes.CDLL(sys.argv[1]).direct
direct.argtypes = ctypes.c_long, ctypes.c_long, ctypes.c_char_p, ctypes.c_long
table = os.open("table", os.O_RDWR | os.O_CREAT)
if not os.fstat(table).st_size:
    os.write(table, b" " * SLOT * 4096)
os.fsync(table)
os.fsync(os.open(".", os.O_RDONLY))
rows = [json.loads(row) for row in os.pread(table, SLOT * 4096, 0).splitlines() if row.strip()]
for request in map(json.loads, sys.stdin):
    value = request["value"]
    if request["f"] == "add":
        os.lseek(table, SLOT * len(rows), os.SEEK_SET)
        direct(WRITE, table, json.dumps(value).encode().ljust(SLOT - 1) + b"\\n", SLOT)
        if sys.argv[2] == "sync":
            direct(FSYNC, table, None, 0)
        rows.append(value)
    elif request["f"] == "read":
        value = [value[0], [element for key, element in rows if key == value[0]]]
    elif request["f"] == "contains":
        element = value[1][0] if isinstance(value[1], list) else value[1]
        value = [value[0], [element, [value[0], element] in rows]]
    if time.time() < float(sys.argv[3]):
        print("the clock is behind", flush=True)
    print(json.dumps({"id": request["id"], "type": "ok", "value": value}), flush=True)
"""
NODE_STORE = """
import fs from "node:fs";
import readline from "node:readline";
const log = fs.openSync("log", "a");
fs.fsyncSync(fs.openSync(".", "r"));
const lines = fs.readFileSync("log", "utf8").split("\\n").filter(Boolean);
const rows = lines.map((row) => JSON.parse(row));
for await (const line of readline.createInterface({ input: process.stdin })) {
  let { id, f, value } = JSON.parse(line);
  const elements = () => rows.filter((row) => row[0] === value[0]).map((row) => row[1]);
  if (f === "add") {
    fs.writeSync(log, JSON.stringify(value) + "\\n");
    if (process.argv[2] === "sync") fs.fsyncSync(log);
    rows.push(value);
  } else if (f === "read") {
    value = [value[0], elements()];
  } else if (f === "contains") {
    const element = [value[1]].flat()[0];
    value = [value[0], [element, elements().includes(element)]];
  }
  console.log(JSON.stringify({ id, type: "ok", value }));
}
"""
# Makes the harness fall back to the library, which misses the direct writes of PYTHON_STORE.
CREATE_IO_URING = """
import ctypes
ctypes.CDLL(None).syscall(425, 1, ctypes.create_string_buffer(120))
"""
# Replaces the direct calls of PYTHON_STORE with calls that abort on errors. Until the first
# restart, a timer sends signals. The last argument states whether their handler has SA_RESTART.
WITH_SIGNALS = """
import signal
signal.signal(signal.SIGALRM, lambda *arguments: None)
signal.siginterrupt(signal.SIGALRM, sys.argv[4] != "SA_RESTART")
libc = ctypes.CDLL(None)
delay_s = 0 if os.path.exists("started") else 10e-6
os.makedirs("started", exist_ok=True)
def direct(number, fd, data, size):
    signal.setitimer(signal.ITIMER_REAL, delay_s, 200e-6)
    result = libc.write(fd, data, size) if number == WRITE else libc.fsync(fd)
    signal.setitimer(signal.ITIMER_REAL, 0)
    if result < 0:
        os.abort()
"""
POWER_LOSS = {"fault": "power-all", "at_s": 1, "until_s": 1.1}
HOUR_MS = 3_600_000
CLOCK_JUMP = {"fault": "clock-jump", "at_s": 0.2, "until_s": 0.7, "arguments": {"ms": -2 * HOUR_MS}}


def run_store(
    folder: Path, start: Sequence[str], *faults: dict[str, object], is_correct: bool
) -> Outcome:
    @contextmanager
    def system(folder: Path, changes: Sequence[Change]) -> Iterator[list[str]]:
        (folder / "store.toml").write_text(f"""
            concurrency = 2
            rate = 100
            timeout = "5s"
            env-option.unsynced = "lost"

            [database]
            workloads = ["set"]
            start = {json.dumps(start)}
            embedded-processes = 1
            ready = {{ driver = "ping" }}
        """)
        yield [str(folder / "store.toml")]

    scenario = Scenario("direct", "set", 1.7, [*faults, POWER_LOSS], system=system)
    return run(folder, scenario, *[Change()] * (not is_correct))


def expect(verdict: str, folder: Path, start: Sequence[str], *faults: dict[str, object]) -> Outcome:
    outcome = run_store(folder, start, *faults, is_correct=verdict != INVALID)
    assert (outcome.verdict, outcome.checks["set"]) == (verdict, verdict), outcome.output
    return outcome


def write_python_store(folder: Path, prelude: str = "") -> list[str]:
    """Return the start of PYTHON_STORE's command. `prelude` runs before the first request."""
    shim, store = folder / "direct.so", folder / "store.py"
    argv = ["cc", "-shared", "-fPIC", "-xc", "-", "-o", str(shim)]
    subprocess.run(argv, input=DIRECT_CALL, text=True, check=True)
    store.write_text(PYTHON_STORE.replace("for request in", f"{prelude}for request in"))
    return ["python3", "-S", str(store), str(shim)]


@on_x86
@pytest.mark.parametrize(
    ("sync", "verdict", "with_clocks"),
    [
        ("sync", VALID, True),
        ("none", INVALID, False),
        soak("sync", VALID, False),
        soak("none", INVALID, True),
    ],
)
def test_direct_writes_and_syncs_are_tracked(nothing_left, sync, verdict, with_clocks) -> None:
    an_hour_ago = nothing_left.stat().st_mtime - HOUR_MS / 1000
    start = [*write_python_store(nothing_left), sync, str(an_hour_ago)]
    expect(verdict, nothing_left, start, *[CLOCK_JUMP] * with_clocks)
    log = (nothing_left / "latest" / "logs" / "n1" / "n1.log").read_text()
    assert ("the clock is behind" in log) == with_clocks


@on_x86
def test_a_fallback_to_the_library_hides_no_direct_overwrite(nothing_left) -> None:
    start = [*write_python_store(nothing_left, CREATE_IO_URING), "none", "0"]
    outcome = run_store(nothing_left, start, is_correct=False)
    assert outcome.verdict == UNKNOWN, outcome.output
    assert "'table' was overwritten" in outcome.reasons["coverage"]


@on_x86
@pytest.mark.soak
@pytest.mark.parametrize(("sync", "verdict"), [("sync", VALID), ("none", INVALID)])
def test_a_fallback_to_the_library_tracks_other_overwrites(nothing_left, sync, verdict) -> None:
    prelude = CREATE_IO_URING + WITH_SIGNALS
    expect(verdict, nothing_left, [*write_python_store(nothing_left, prelude), sync, "0", "none"])


@on_x86
def test_eintr_from_the_supervisor_fails_no_check(nothing_left) -> None:
    start = [*write_python_store(nothing_left, WITH_SIGNALS), "sync", "0", "none"]
    outcome = run_store(nothing_left, start, is_correct=False)
    assert outcome.verdict == UNKNOWN, outcome.output
    assert "set SA_RESTART for signal 14" in outcome.reasons["crashes"]


@on_x86
@pytest.mark.soak
@pytest.mark.parametrize(("sync", "verdict"), [("sync", VALID), ("none", INVALID)])
def test_restarted_calls_leave_a_definite_verdict(nothing_left, sync, verdict) -> None:
    start = [*write_python_store(nothing_left, WITH_SIGNALS), sync, "0", "SA_RESTART"]
    expect(verdict, nothing_left, start)


@pytest.mark.skipif(shutil.which("node") is None, reason="node is not installed")
@pytest.mark.parametrize(("sync", "verdict"), [("sync", VALID), soak("none", INVALID)])
def test_the_io_uring_of_node_leaves_a_definite_verdict(nothing_left, sync, verdict) -> None:
    (nothing_left / "store.mjs").write_text(NODE_STORE)
    expect(verdict, nothing_left, ["node", str(nothing_left / "store.mjs"), sync])

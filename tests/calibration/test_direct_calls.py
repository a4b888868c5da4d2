"""By default, a power loss is right about a user's database that makes direct system calls."""

from __future__ import annotations

import json
import platform
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.calibration.runs import INVALID, VALID, Outcome, Scenario, run
from tests.calibration.systems import Change
from tests.support.exploration import soak

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(sys.platform != "linux", reason="the interceptors are for Linux"),
]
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
POWER_LOSS = {"fault": "power-all", "at_s": 1, "until_s": 1.1}
HOUR_MS = 3_600_000
CLOCK_JUMP = {"fault": "clock-jump", "at_s": 0.2, "until_s": 0.7, "arguments": {"ms": -2 * HOUR_MS}}


def expect(verdict: str, folder: Path, start: Sequence[str], *faults: dict[str, object]) -> Outcome:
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
    outcome = run(folder, scenario, *[Change()] * (verdict == INVALID))
    assert (outcome.verdict, outcome.checks["set"]) == (verdict, verdict), outcome.output
    return outcome


@pytest.mark.skipif(platform.machine() != "x86_64", reason="the instruction is that of x86-64")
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
    shim, store = nothing_left / "direct.so", nothing_left / "store.py"
    argv = ["cc", "-shared", "-fPIC", "-xc", "-", "-o", str(shim)]
    subprocess.run(argv, input=DIRECT_CALL, text=True, check=True)
    store.write_text(PYTHON_STORE)
    an_hour_ago = store.stat().st_mtime - HOUR_MS / 1000
    start = ["python3", "-S", str(store), str(shim), sync, str(an_hour_ago)]
    expect(verdict, nothing_left, start, *[CLOCK_JUMP] * with_clocks)
    log = (nothing_left / "latest" / "logs" / "n1" / "n1.log").read_text()
    assert ("the clock is behind" in log) == with_clocks


@pytest.mark.skipif(shutil.which("node") is None, reason="node is not installed")
@pytest.mark.parametrize(("sync", "verdict"), [("sync", VALID), soak("none", INVALID)])
def test_the_io_uring_of_node_leaves_a_definite_verdict(nothing_left, sync, verdict) -> None:
    (nothing_left / "store.mjs").write_text(NODE_STORE)
    expect(verdict, nothing_left, ["node", str(nothing_left / "store.mjs"), sync])

"""A program prints the same results of its system calls on Linux and in the simulator."""

import asyncio
import contextlib
import signal
import subprocess
from pathlib import Path

import pytest

from harness.environments.ports import PortReservations
from tests.simulation.real_servers.bench import PORT, Bench
from tests.simulation.real_servers.binaries import compile_c
from tests.support.conditions import wait_until

pytestmark = pytest.mark.simulated_servers


def state_of(process):
    return Path(f"/proc/{process.pid}/stat").read_text().rpartition(") ")[2][0]


def output_on_linux(program, log):
    with (
        contextlib.closing(PortReservations()) as ports,
        log.open("w") as out,
        subprocess.Popen([program, "127.0.0.1", str(ports.take())], stdout=out) as p,
    ):
        wait_until(lambda: "waiting" in log.read_text() and state_of(p) == "S")
        p.send_signal(signal.SIGSTOP)
        wait_until(lambda: state_of(p) == "T")
        p.send_signal(signal.SIGCONT)
    return log.read_text()


async def output_in_simulator(bench):
    await bench.spawn("n1", bench.ip("n1"), str(PORT))
    await asyncio.sleep(5)
    await bench.env.pause("n1")
    await asyncio.sleep(1)
    await bench.env.resume("n1")
    await bench.until_exit()
    return await bench.log("n1")


def test_sockets_polls_and_signals_behave_as_on_linux(tmp_path):
    program = compile_c(tmp_path / "program", Path(__file__).with_name("like_linux.c"))
    expected = output_on_linux(program, tmp_path / "linux.log")
    assert expected.endswith("= -1, Interrupted system call\n")
    simulated = Bench(program, tmp_path / "run").run(output_in_simulator)
    assert simulated.splitlines() == expected.splitlines()

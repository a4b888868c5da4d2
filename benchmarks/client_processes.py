"""Compare the throughput of clients in separate processes and in the harness process.

    python benchmarks/client_processes.py [--seconds 10] [--most PROCESSES]

With few cores, clients compete with the server and proxy, so CPU times are printed too. Throughput
scales with cores if the clients' CPU time per operation stays constant and the harness uses little.

With `--seconds 5` on two cores, an operation cost a client process about 50 µs of CPU time, which
limits one process to about 20,000 operations per second. The harness used 5% of a core meanwhile,
and 5 µs per operation to merge the histories. Two client processes reached 21,150 operations per
second, and clients in the harness process 17,593. More cores have not been measured.
"""

import argparse
import os
import resource
import tempfile
from pathlib import Path

from harness import pipeline
from harness.history.operations import Op
from harness.results import Run
from harness.running.events import Event, PhaseBegan
from harness.spec import Spec

CLIENTS_PER_PROCESS = 25


class CpuTimeListener:
    """Counts operations, and samples CPU times at each phase and at the first recorded success."""

    def __init__(self) -> None:
        self.operations = 0
        self.times: dict[str, tuple[float, float]] = {}

    def __call__(self, event: Event) -> None:
        if isinstance(event, PhaseBegan):
            self.times[event.phase] = _own_and_child_cpu_times()
        elif isinstance(event, Op) and event.type == "ok" and "heal" not in self.times:
            self.operations += 1
            if "written" not in self.times:
                self.times["written"] = _own_and_child_cpu_times()


def _own_and_child_cpu_times() -> tuple[float, float]:
    own, children = (
        resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)
    )
    return own.ru_utime + own.ru_stime, children.ru_utime + children.ru_stime


def measure_throughput(processes: int | None, seconds: float) -> str:
    """Run a workload and describe its throughput. None runs the clients in the harness."""
    spec = Spec(
        workload="counter",
        nodes=1,
        rate=0,
        time_limit_s=seconds,
        concurrency=CLIENTS_PER_PROCESS * (processes or 1),
        client_processes=processes,
    )
    meter = CpuTimeListener()
    with tempfile.TemporaryDirectory() as folder:
        pipeline.execute(spec, Run(Path(folder) / "run"), listeners=[meter])
    began, written, ended = (meter.times[name] for name in ("drive", "written", "heal"))
    each_us = 1e6 / meter.operations
    rate = f"{meter.operations / seconds:,.0f} a second"
    if processes is None:
        return f"in the harness: {rate}, {(ended[0] - began[0]) * each_us:.0f} µs each"
    return (
        f"{processes} processes: {rate}, {(ended[1] - began[1]) * each_us:.0f} µs each; the "
        f"harness {(written[0] - began[0]) / seconds:.0%} of a processor, and "
        f"{(ended[0] - written[0]) * each_us:.0f} µs each to merge"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--most", type=int, default=max(4, os.cpu_count() or 1))
    args = parser.parse_args()
    for processes in (None, *(1 << n for n in range(args.most.bit_length()))):
        print(measure_throughput(processes, args.seconds), flush=True)


if __name__ == "__main__":
    main()

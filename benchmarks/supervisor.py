"""Measure the CPU overhead of the seccomp supervisor on etcd, which must be on PATH.

    python benchmarks/supervisor.py [--rounds 7] [--requests 2000]

Each round starts one member with the supervisor and one without, and sends sequential puts, so that
every put is synced separately. The CPU time includes start-up and the supervisor itself.
"""

import argparse
import contextlib
import http.client
import resource
import statistics
import subprocess
import tempfile
import time

from harness.environments.ports import PortReservations
from harness.environments.preload.control import supervisor_path


def children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def send_puts(server: subprocess.Popen[bytes], port: int, requests: int) -> None:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as client:
        while server.poll() is None:
            with contextlib.suppress(ConnectionRefusedError):
                client.connect()
                break
            time.sleep(0.05)
        for _ in range(requests):
            client.request("POST", "/v3/kv/put", b'{"key": "YQ==", "value": "Yg=="}')
            response = client.getresponse()
            body = response.read()
            if response.status != http.client.OK:
                raise SystemExit(f"etcd rejected a put: {body!r}")


def measure_cpu_s(requests: int, *, supervised: bool) -> float:
    before = children_cpu_s()
    with tempfile.TemporaryDirectory() as folder, contextlib.closing(PortReservations()) as ports:
        port = ports.take()
        client, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{ports.take()}"
        argv = [str(supervisor_path()), folder] if supervised else []
        argv += [
            "etcd",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        ]
        with subprocess.Popen(argv, cwd=folder, stderr=subprocess.DEVNULL) as server:
            try:
                send_puts(server, port, requests)
            finally:
                server.terminate()
    return children_cpu_s() - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--requests", type=int, default=2000)
    args = parser.parse_args()
    ratios = []
    for turn in range(args.rounds):
        order = (False, True) if turn % 2 else (True, False)
        cpu_s = {each: measure_cpu_s(args.requests, supervised=each) for each in order}
        ratios.append(cpu_s[True] / cpu_s[False])
    print(
        f"CPU time with : without the supervisor: median {statistics.median(ratios):.2f}, "
        f"range {min(ratios):.2f} to {max(ratios):.2f}"
    )


if __name__ == "__main__":
    main()

"""What a long run of an application takes: memory while it is recorded, and for the verdict.

    python benchmarks/steady.py [--seconds 600] [--rate 3000]

A writer takes orders, packs them and forgets the old ones, in pipelines of 30 commands. A line is a
part of the run: how long it took, the processor time of the harness, and its memory in the middle
and at the end. Needs redis-server.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import threading
import time
from pathlib import Path

import redis
from recording import memory_mb

from harness import Spec, plan_run, run

KEPT = 1000  # orders
PARTS = {"apply": "recorded", "reading": "read", "checking": "judged", "writing": "reported"}


def write(rate: int) -> None:
    """Send so many commands a second, until this process is ended."""
    client = redis.Redis.from_url(os.environ["REDIS_URL"])
    begin, n = time.monotonic(), 0
    while True:
        pipeline = client.pipeline(transaction=False)
        for _ in range(5):
            n += 1
            pipeline.hset(f"order:{n}", mapping={"sku": "cocoa", "state": "paid"})
            pipeline.rpush("to-pack", n)
            pipeline.lpop("to-pack")
            pipeline.incr(f"stock:{n % 100}")
            pipeline.hget(f"order:{n}", "state")
            pipeline.delete(f"order:{n - KEPT}")
        pipeline.execute()
        time.sleep(max(0.0, begin + 6 * n / rate - time.monotonic()))


class Parts:
    """The parts of a run, each with samples of (time, processor time, memory)."""

    def __init__(self) -> None:
        self.samples: dict[str, list[tuple[float, float, float]]] = {}
        self._now = ""
        threading.Thread(target=self._sample, daemon=True).start()

    def __call__(self, text: str) -> None:
        """Take the progress line of a run."""
        first = text.split(maxsplit=1)[0] if text.strip() else ""
        self._now = PARTS.get("apply" if first.isdigit() else first, self._now)

    def _sample(self) -> None:
        while True:
            at = time.monotonic(), time.process_time(), memory_mb(os.getpid())
            self.samples.setdefault(self._now, []).append(at)
            time.sleep(0.1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=600.0)
    parser.add_argument("--rate", type=int, default=3000, help="commands a second")
    parser.add_argument("--write", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.write:
        write(args.rate)
    program = f"{sys.executable} {Path(__file__).resolve()} --write --rate {args.rate}"
    spec = Spec(target="redis", nemesis="none", application=program, repeat_s=args.seconds)
    parts = Parts()
    with tempfile.TemporaryDirectory() as folder:
        results = run(spec, plan_run(Path(folder), "steady"), say=parts)
    print(results.why)
    print(f"{'':10}{'s':>8}{'CPU s':>8}{'MB':>8}{'MB':>8}")
    for part in PARTS.values():
        its = parts.samples.get(part, [])
        if its:
            (begin, cpu, _), (end, cpu_end, mb) = its[0], its[-1]
            print(f"{part:10}{end - begin:8.1f}{cpu_end - cpu:8.1f}"
                  f"{its[len(its) // 2][2]:8.0f}{mb:8.0f}")  # fmt: skip
    peak = max(mb for its in parts.samples.values() for *_, mb in its)
    print(f"at most {peak:.0f} MB")


if __name__ == "__main__":
    main()

"""Executes one simulated run in its own process, with a randomized heap layout.

    python tests/support/simulated_run.py FOLDER SPEC [no-hiredis]

A fresh process has the same heap layout each time, so small sets of objects iterate in the same
order, which would hide a dependence on that order. The script therefore first allocates and frees a
random amount of memory.
"""

import asyncio
import json
import os
import sys
from pathlib import Path

NOISE: list = []


def randomize_heap() -> None:
    n = int.from_bytes(os.urandom(2), "big")
    NOISE.extend(bytearray(i % 500) for i in range(n % 3000))
    NOISE.extend([] for _ in range(n % 777))
    NOISE.extend({"a": i} for i in range(n % 501))
    loop = asyncio.new_event_loop()
    NOISE.extend(asyncio.Future(loop=loop) for _ in range(n % 333))
    loop.close()
    del NOISE[::2]


def main() -> None:
    folder, spec, *flags = sys.argv[1:]
    randomize_heap()
    if "no-hiredis" in flags:
        sys.modules["hiredis"] = None  # type: ignore[assignment]
    import msgspec
    import redis.utils

    from harness.pipeline import execute
    from harness.results import Run
    from harness.spec import Spec

    assert ("no-hiredis" not in flags) == redis.utils.HIREDIS_AVAILABLE
    run = Run(Path(folder))
    execute(msgspec.json.decode(spec, type=Spec), run)
    print(json.dumps(msgspec.to_builtins(run.read_hashes())))


if __name__ == "__main__":
    main()

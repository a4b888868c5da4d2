"""Check generated programs on a correct server, where every invalid verdict is a false positive.

    python -m tests.plugins.applications.programs --target redis --programs 60 --seed 1

Program number i has the seed `--seed` + i, so `--programs 1 --seed S` repeats one program. The exit
code is 0 if no run is invalid and at least 95 % are valid.
"""

import argparse
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path

from harness.errors import HarnessError
from tests.plugins.applications.programs.runner import check_program, has_failover

MIN_VALID_FRACTION = 0.95


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--target", choices=("redis", "valkey", "memorydb"), default="redis")
    parser.add_argument("--binary", help="the server to start")
    parser.add_argument("--programs", type=int, default=60)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--results", type=Path, help="where to keep the runs that are not valid")
    options = parser.parse_args()
    if options.results is not None:
        options.results.mkdir(parents=True, exist_ok=True)
    root = Path(tempfile.mkdtemp(prefix="programs-", dir=options.results)).resolve()
    counts = Counter(valid=0, unknown=0, invalid=0, error=0)
    for seed in range(options.seed, options.seed + options.programs):
        folder = root / str(seed)
        try:
            results = check_program(options.target, options.binary, seed, folder)
            verdict = {True: "valid", False: "invalid", "unknown": "unknown"}[results.valid]
            why = results.why
        except HarnessError as e:
            verdict, why = "error", str(e)
        counts[verdict] += 1
        if verdict == "valid":
            shutil.rmtree(folder)
        else:
            failover = ", failover" if has_failover(seed) else ""
            print(f"{verdict:8}seed {seed}{failover}: {why!a}", flush=True)
    print(", ".join(f"{count} {verdict}" for verdict, count in counts.items()))
    if any(root.iterdir()):
        print(f"The runs that are not valid are in {root}")
    else:
        root.rmdir()
    failed = counts["invalid"] or counts["error"]
    return int(bool(failed) or counts["valid"] < MIN_VALID_FRACTION * options.programs)


if __name__ == "__main__":
    sys.exit(main())

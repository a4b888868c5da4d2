"""Write `campaigns-RELEASE.tar.xz`: the files of campaigns that the other samples lack.

    python -m tests.stored.make_campaigns 0c0fb45c path/to/its/bin/harness

The archive contains a hunt of Redis in the simulator, a matrix whose only run ended in an error
(`failed.json`), and the journal of a selftest.
"""

import sys
import tempfile
from pathlib import Path

from tests.stored.make_runs import SMALL_RUN_OPTIONS, execute, remove_absolute_paths, write_archive

HUNT = (
    "hunt --target redis --env simulated --nodes 1 --workload set --nemesis kill "
    "--max-unavailable 10ms --time-limit 3 --runs 1 --at-once 1"
)
MATRIX = (
    "matrix --target redis --workload set --nemesis none --seeds 1 --jobs 1 "
    "-- --nodes 1 --option maxmemory=lots"
)
SELFTEST = "selftest --target redis-model commands-lost-by-replicas --jobs 1 --for 10s"
ARCHIVED_PATTERNS = ("hunt/*Z/**/*.json*", "matrix/*Z/**/*.json", "selftest-*/selftest.jsonl")


def make_campaigns(commit: str, harness: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        execute(root, harness, *HUNT.split(), *SMALL_RUN_OPTIONS)
        execute(root, harness, *MATRIX.split())
        execute(root, harness, *SELFTEST.split())
        files = [file for pattern in ARCHIVED_PATTERNS for file in root.glob(f"results/{pattern}")]
        remove_absolute_paths(root, files)
        write_archive(Path(__file__).with_name(f"campaigns-{commit}.tar.xz"), root, files)


if __name__ == "__main__":
    make_campaigns(sys.argv[1], str(Path(sys.argv[2]).absolute()))

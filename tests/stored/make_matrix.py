"""Write `matrix-RELEASE.tar.xz`: a matrix whose tests differ only in their options.

    python -m tests.stored.make_matrix 02fa604a path/to/its/bin/harness

The archive contains the matrix's folder, and the file `matrix.toml` that describes the matrix.
"""

import json
import sys
import tempfile
from pathlib import Path

from tests.stored.make_runs import execute, write_archive

COMMON_OPTIONS = ("--env", "simulated", "--time-limit", "3", "--concurrency", "4")
# The target, faults and further options of each `[[matrix]]` table.
TABLES = (
    ("redis-model", "none", ("--rate", "30")),
    ("redis-model", "none", ("--rate", "40")),
    ("redis-model", "partition,failover", ("--rate", "40")),
    ("redis-model", "partition,failover", ("--rate", "40", "--write-concern", "wait=2")),
    ("memorydb", "all", ("--rate", "30")),
    ("memorydb", "all", ("--rate", "30", "--option", "lease-ms=500")),
)


def matrix_file() -> str:
    return "".join(
        f'[[matrix]]\ntargets = ["{target}"]\nworkloads = ["set"]\nnemeses = ["{nemesis}"]\n'
        f"seeds = 2\noptions = {json.dumps([*COMMON_OPTIONS, *options])}\n"
        for target, nemesis, options in TABLES
    )


def make_matrix(commit: str, harness: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        (root / "matrix.toml").write_text(matrix_file())
        execute(root, harness, "matrix", "--file", "matrix.toml", "--jobs", "1")
        patterns = ("*.toml", "results/matrix/*Z/*.json", "results/matrix/*Z/*/*Z/*.json*")
        files = [file for pattern in patterns for file in root.glob(pattern)]
        write_archive(Path(__file__).with_name(f"matrix-{commit}.tar.xz"), root, files)


if __name__ == "__main__":
    make_matrix(sys.argv[1], str(Path(sys.argv[2]).absolute()))

"""Runs the harness with secrets, and searches its files and output for them."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

CANARY = "Zq7Canary"  # the start of every secret, so that a shortened secret is found too


def harness(folder, *args, **variables):
    """Run the command in `folder`, and store what it prints there."""
    env = os.environ | {"GITHUB_STEP_SUMMARY": str(folder / "job-summary.md")} | variables
    done = subprocess.run(
        [sys.executable, "-m", "harness", *map(str, args)],
        cwd=folder,
        env=env,
        capture_output=True,
        text=True,
        check=False,
    )
    with (folder / "printed.txt").open("a") as printed:
        printed.write(done.stdout + done.stderr)
    return done


def files_with_a_secret(folder: Path):
    files = [path for path in folder.rglob("*") if path.is_file()]
    return [str(p.relative_to(folder)) for p in files if CANARY.encode() in p.read_bytes()]

"""Reproduce public bug reports of client libraries and job queues, and verify their fixes.

    python benchmarks/bug_reports.py [--report ioredis-144] [--libraries FOLDER] [--results FOLDER]

Each report in reported_bugs/reports.toml runs twice with `--application-must-pass`: with the
affected version, and with the fixed version or setting. A report counts as detected if the first
run exits with 1 because the expected check names the symptom, and the second run exits with 0.

The script needs Node.js, and installs each version with pip or npm into a separate folder.
The report redis-py-3560 also needs root, for `--env netns`.
"""

import argparse
import json
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

PROGRAMS = Path(__file__).resolve().parent / "reported_bugs"
# A restarted server must keep its data, so that only the client can fail a run.
DURABLE = "--option", "appendonly=yes", "--option", "appendfsync=always"


class Version(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The packages and program arguments that distinguish the affected run from the fixed run."""

    packages: tuple[str, ...] = ()
    arguments: tuple[str, ...] = ()


class Outcome(msgspec.Struct, frozen=True):
    """A run's exit code, the explanations of its failed checks by id, and its output."""

    code: int
    failed: dict[str, str]
    output: str


class Report(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A bug report and the run that reproduces it. reports.toml describes the fields."""

    url: str
    check: str
    symptom: str
    program: str
    options: str
    plan: list[dict[str, Any]]
    fixed: Version
    affected: Version = Version()
    packages: tuple[str, ...] = ()
    driver: bool = False

    @property
    def is_python(self) -> bool:
        return self.program.endswith(".py")

    def is_named_by(self, outcome: Outcome) -> bool:
        """Return whether a run failed with a finding that names the report's symptom."""
        finding = outcome.failed.get(self.check, "")
        return outcome.code == 1 and re.search(self.symptom, finding) is not None


def load_reports() -> dict[str, Report]:
    """Return the reports by name."""
    return msgspec.toml.decode((PROGRAMS / "reports.toml").read_bytes(), type=dict[str, Report])


def install(packages: Sequence[str], libraries: Path, *, python: bool) -> Path:
    """Install packages unless they are present; return the folder from which to import them."""
    folder = libraries / "+".join(packages).replace("/", "-")
    if not folder.exists():
        partial = libraries / "partial"  # renamed last, so that a failed installation is repeated
        shutil.rmtree(partial, ignore_errors=True)
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-warn-conflicts", "--target"]
        npm = ["npm", "install", "--silent", "--ignore-scripts", "--legacy-peer-deps", "--prefix"]
        subprocess.run([*(pip if python else npm), partial, *packages], check=True)
        partial.rename(folder)
    return folder if python else folder / "node_modules"


def run_report(
    report: Report, version: Version, imports: Path | None, folder: Path, seed: int = 1
) -> Outcome:
    """Run a report's program under its faults, in a new `folder`.

    The program imports its library from `imports`, or else from the project's own environment.
    """
    # Node.js prefers the nearest node_modules to NODE_PATH, so the program must leave the project.
    shutil.copytree(PROGRAMS, folder)
    (folder / "plan.json").write_text(json.dumps(report.plan))
    if report.is_python:
        # Only the program may import the old version, because the harness itself uses redis-py.
        interpreter = ["env", f"PYTHONPATH={imports or ''}", sys.executable]
    else:
        (folder / "node_modules").symlink_to(imports or PROGRAMS.parents[1] / "node_modules")
        interpreter = ["node"]
    program = shlex.join([*interpreter, report.program, *version.arguments])
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "harness",
            "run",
            *shlex.split(report.options),
            *DURABLE,
            "--driver" if report.driver else "--application",
            program,
            "--application-must-pass",
            "--plan",
            "plan.json",
            "--seed",
            str(seed),
        ],
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    (folder / "output.txt").write_text(done.stdout)
    if done.returncode not in (0, 1):
        return Outcome(done.returncode, {}, done.stdout)
    checks = json.loads((folder / "results/latest/results.json").read_text())["claims"]
    failed = {name: check["why"] for name, check in checks.items() if check["valid"] is False}
    return Outcome(done.returncode, failed, done.stdout)


def format_table_cell(version: Version, outcome: Outcome) -> str:
    """Describe a version, its exit code and its failed checks."""
    findings = "".join(f"; `{check}`: {why}" for check, why in outcome.failed.items())
    name = " ".join(version.packages + version.arguments) or "defaults"
    return f"{name}: exit {outcome.code}{findings}"


def main() -> None:
    reports = load_reports()
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--report", action="append", choices=reports, help="[all]")
    parser.add_argument("--libraries", type=Path, help="keep the installed versions here")
    parser.add_argument("--results", type=Path, help="keep the runs in this new folder")
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    names, detected = args.report or list(reports), 0
    print("| Report | Affected | Fixed | Detected |\n|---|---|---|---|")
    with tempfile.TemporaryDirectory() as temporary:
        libraries = (args.libraries or Path(temporary, "libraries")).resolve()
        for name in names:
            report, outcomes, cells = reports[name], [], []
            for label, version in ("affected", report.affected), ("fixed", report.fixed):
                packages = version.packages + report.packages
                imports = install(packages, libraries, python=report.is_python)
                folder = (args.results or Path(temporary)) / name / label
                outcomes.append(run_report(report, version, imports, folder, args.seed))
                cells.append(format_table_cell(version, outcomes[-1]))
            is_detected = report.is_named_by(outcomes[0]) and outcomes[1].code == 0
            detected += is_detected
            cells.append("yes" if is_detected else "no")
            print(f"| [{name}]({report.url}) | {' | '.join(cells)} |", flush=True)
    print(f"\n{detected} of {len(names)} reports were detected.")


if __name__ == "__main__":
    main()

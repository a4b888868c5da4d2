"""Writes a hunt's `index.html`, which lists its runs and its groups of failures."""

import shlex
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

from harness.campaigns.hunt.baseline_file import BASELINE
from harness.campaigns.hunt.campaign import LOG, HuntOptions, HuntState, RunEntry, facts_of
from harness.campaigns.hunt.groups import (
    COMMANDS,
    CRASHED,
    FOUND,
    MAX_STORED_RUNS,
    SHRUNK,
    Group,
    repeat_report,
    stored_run_name,
)
from harness.campaigns.journal import read_entries
from harness.campaigns.shrinking.real_trials import can_repeat
from harness.printing import command_line, display_path
from harness.report.template import rendered
from harness.results import write_whole
from harness.spec import FLAGS
from harness.verdicts import VERDICT_NAMES
from harness.wording.sentences import format_count

PAGE: Final = "index.html"


class RegressionTest(NamedTuple):
    """The pytest file that reproduces one group of equivalent failures.

    Attributes:
        links: The URL of the test, and of its fault plan if it has one, by file name.
        command: The command that runs the test.
        source: The content of the test file.
    """

    links: dict[str, str]
    command: str
    source: str


class Failure(NamedTuple):
    """A group of failures, with its files.

    Attributes:
        reports: The URL of each report that exists, for the original run (`FOUND`) and the
            minimized run (`SHRUNK`).
        commands: The URL of the file with the command of every run in the group.
        test: None if the file was removed.
        further: The URLs of the reports of later failing runs.
        merged: The titles of the merged groups, by the URLs of their first reports.
        shrink: The command that minimizes the first run.
        repeat: The URL of the report of the repeat in which the failure remained, if any.
    """

    group: Group
    reports: dict[str, str]
    commands: str
    test: RegressionTest | None
    further: list[str]
    merged: dict[str, str]
    shrink: str
    repeat: str | None


def write_page(state: HuntState, folder: Path, *, interrupted: bool = False) -> None:
    """Write the page into the folder of the hunt. Raises `HistoryError`."""
    runs = read_entries(folder / LOG, RunEntry)
    page = rendered(
        Path(__file__).with_name("hunt.html.j2"),
        state=state,
        spec=state.asked.spec,
        verdict=VERDICT_NAMES[state.verdict(interrupted=interrupted)],
        label=state.label(interrupted=interrupted),
        interrupted=interrupted,
        command=command(state.asked),
        resume=resume_command(state, folder),
        directory=Path.cwd(),
        failures=[failure_with_links(group, folder) for group in state.groups],
        baseline_file=BASELINE if (folder / BASELINE).exists() else None,
        judgement=state.judgement,
        workloads=_verdicts_by_workload(runs),
        crashes={
            report.parent.name: _relative_url(report, folder)
            for report in sorted(folder.glob(f"{CRASHED}/*/report.html"))
        },
        can_repeat=can_repeat(state.asked.spec),
        counted=format_count,
        facts=facts_of(state, details=False),
        details=facts_of(state, details=True),
    )
    write_whole(folder / PAGE, page)


def command(asked: HuntOptions) -> str:
    """Return the command that repeats a hunt.

    It is derived from `hunt.json` and not taken from the command line, so it includes a seed that
    was chosen at random, has no password, and is the same after `--resume`.
    """
    spec = asked.spec
    args = ["harness", "hunt", *shlex.split(spec.command())[2:]]
    for name, flag in {"workload": "workload", "nemesis": "nemesis", **FLAGS}.items():
        value, option = getattr(spec, name), f"--{flag}"
        if name not in asked.fixed and option in args:
            index = args.index(option)
            del args[index : index + 2]
        elif name in asked.fixed and option not in args and value is not None:
            # A run omits default values, but a hunt randomizes every option that is omitted.
            args += [option, str(value).removesuffix(".0")]
    if asked.runs is not None:
        args += ["--runs", str(asked.runs)]
    if asked.for_s is not None:
        args += ["--for", f"{asked.for_s:g}s"]
    if asked.until_invalid:
        args.append("--until-invalid")
    if not asked.shrinks:
        args.append("--no-shrink")
    if asked.baseline_path:
        args += ["--baseline", asked.baseline_path]
    return command_line(args)


def resume_command(state: HuntState, folder: Path) -> str:
    """Return the command that continues a hunt for about ten more minutes.

    The budget of a resumed hunt includes the time that was already spent.
    """
    budget = f"{round(state.spent_s / 60) + 10}min"
    return command_line(["harness", "hunt", "--resume", display_path(folder), "--for", budget])


def failure_with_links(group: Group, folder: Path) -> Failure:
    """Return a group with its files. Its commands work in the current directory."""
    group_folder = folder / group.folder
    reports = {which: group_folder / which / "report.html" for which in (SHRUNK, FOUND)}
    further = [
        group_folder / stored_run_name(n) / "report.html" for n in range(2, MAX_STORED_RUNS + 1)
    ]
    repeat = repeat_report(group, folder)
    return Failure(
        repeat=None if repeat is None else _relative_url(repeat, folder),
        group=group,
        further=[_relative_url(path, folder) for path in further if path.exists()],
        merged={quote(f"{name}/{FOUND}/report.html"): what for name, what in group.merged.items()},
        shrink=command_line(["harness", "shrink", display_path(group_folder / FOUND)]),
        reports={
            which: _relative_url(path, folder) for which, path in reports.items() if path.exists()
        },
        commands=_relative_url(group_folder / COMMANDS, folder),
        test=next(
            (
                _read_regression_test(path, folder)
                for path in sorted(group_folder.glob("test_*.py"))
            ),
            None,
        ),
    )


def _read_regression_test(path: Path, folder: Path) -> RegressionTest:
    files = [path, path.with_suffix(".json")]
    return RegressionTest(
        links={file.name: _relative_url(file, folder) for file in files if file.exists()},
        command=command_line(["pytest", display_path(path)]),
        source=path.read_text(encoding="utf-8", errors="replace"),
    )


def _relative_url(path: Path, folder: Path) -> str:
    return quote(path.relative_to(folder).as_posix())


def _verdicts_by_workload(runs: Iterable[RunEntry]) -> dict[str, Counter[str]]:
    """Count the verdicts of each workload. Minimized copies are not in `runs.jsonl`."""
    counts: dict[str, Counter[str]] = {}
    for run in runs:
        counts.setdefault(run.outcome.spec.workload, Counter())[
            VERDICT_NAMES[run.outcome.verdict]
        ] += 1
    return dict(sorted(counts.items()))

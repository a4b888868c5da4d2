"""`harness matrix`: a run for each combination of targets, workloads, faults and seeds."""

from __future__ import annotations

import os
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from pathlib import Path

import click
import msgspec
from click.core import ParameterSource

from harness.campaigns.matrix import Matrix, Progress, read_matrix, unfinished
from harness.campaigns.workers import workers
from harness.cli import screen
from harness.cli.completion import registered, registered_list
from harness.cli.matrix_cells import Elsewhere, Ended, Here, RunsCells
from harness.cli.outputs import Outputs, output_options
from harness.cli.parameters import OUTPUT_GROUPS, SCHEDULER, Command
from harness.cli.run import command as run_options
from harness.cli.run_output import links
from harness.cli.text import RESULTS, LiveLine
from harness.errors import Interrupted, UsageError
from harness.history.sentences import counted
from harness.printing import COLOUR, Styled, echo, shown
from harness.report.overview import grouped, table, write_overview
from harness.results import Run, plan_run, write_json
from harness.results.listing import FAILED, Entry, entries
from harness.verdicts import worst_code

# Options of `harness run` that belong to the matrix.
OWN = frozenset(
    {"target", "workload", "nemesis", "seed", "test_count", "repeat", "results_dir", "form",
     "junit", "summary", "baseline", "allow_unknown", "verbose"}
)  # fmt: skip


@click.command(
    name="matrix",
    cls=Command,
    context_settings={"ignore_unknown_options": False},
    refused={
        flag: f"options of `harness run` go after --: harness matrix -- {flag} …"
        for group in run_options.grouped_options().values()
        for option in group
        if option.name not in OWN
        for flag in option.opts
    },
    groups={
        "Common options": "--target --workload --nemesis --seeds --file --jobs",
        "Execution": "--seed --scheduler --resume",
        **OUTPUT_GROUPS,
    },
    examples={
        "Compare two targets under the same fault": (
            "harness matrix --target redis --target memorydb --nemesis partition"
        ),
        "Try five seeds, with ten seconds per run": (
            "harness matrix --workload set --nemesis kill --seeds 5 -- --time-limit 10"
        ),
        "Read the combinations from a file": "harness matrix --file matrix.toml --jobs 2",
    },
)
@click.option(
    "--target",
    "targets",
    multiple=True,
    shell_complete=registered("harness.targets"),
    metavar="NAME",
    help="Database to test. Can be repeated.  [default: redis]",
)
@click.option(
    "--workload",
    "workloads",
    multiple=True,
    shell_complete=registered("harness.workloads"),
    metavar="NAME",
    help="Workload to run. Can be repeated.  [default: register]",
)
@click.option(
    "--nemesis",
    "nemeses",
    multiple=True,
    shell_complete=registered_list("harness.faults", "none", "all"),
    metavar="FAULTS",
    help="Faults of one run, such as partition,kill. Repeat the option for runs with other "
    "faults.  [default: none]",
)
@click.option(
    "--seeds",
    type=click.IntRange(min=1),
    metavar="N",
    help="Number of seeds per combination.  [default: 1]",
)
@click.option("--seed", type=int, metavar="N", help="First seed.  [default: 1]")
@click.option(
    "--file",
    "file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Read the combinations from a TOML file. Each [[matrix]] table can set targets, "
    "workloads, nemeses, seeds, seed and options.",
)
@click.option(
    "--jobs",
    type=click.IntRange(min=1),
    default=None,
    metavar="N",
    help="Number of runs in parallel.  [default: half the CPUs; with --scheduler, the capacity of "
    "its workers]",
)
@SCHEDULER
@click.option(
    "--resume",
    is_flag=False,
    flag_value="",
    default=None,
    metavar="[FOLDER]",
    help="Continue the latest interrupted matrix, or the matrix in FOLDER.",
)
@output_options
@RESULTS
@click.argument("options", nargs=-1, type=click.UNPROCESSED, metavar="[-- RUN_OPTIONS]")
def command(
    outputs: Outputs,
    results_dir: Path,
    file: Path | None,
    jobs: int | None,
    scheduler: str | None,
    resume: str | None,
    options: tuple[str, ...],
    **given: tuple[str, ...] | int | None,
) -> int:
    """Run every combination of targets, workloads, faults and seeds.

    Prints a table of the verdicts and writes an overview page. RUN_OPTIONS are options of `harness
    run` that apply to every run. The exit code is that of the worst verdict.
    """
    if outputs.form == "text" and not screen.is_verbose():
        outputs.form = "brief"
    told = {name: value for name, value in given.items() if value not in (None, ())}
    if resume is not None:
        if told or file is not None or options:
            raise UsageError(
                "--resume reuses the original options: remove --target, --workload, --nemesis, "
                "--seed, --seeds, --file and any options after --"
            )
        folder, progress = unfinished(resume, results_dir)
    else:
        progress = Progress.new(_asked(file, told, options))
        folder = plan_run(results_dir, "matrix").path
    if scheduler is None:
        jobs = jobs or max(1, (os.cpu_count() or 1) // 2)
        codes = _run_all(progress, folder, outputs, jobs, Here())
    else:
        with workers(jobs, scheduler) as who:
            codes = _run_all(progress, folder, outputs, who.count(), Elsewhere(who))
    # Runs that were interrupted have been done again.
    found = [each for each in entries(folder) if each.verdict != "running"]
    write_overview(folder / "index.html", found, title=f"{len(progress.runs)} runs")
    if _has_screen(outputs):
        _print_screen(found, folder, outputs)
    elif outputs.form != "json":
        _print(found, folder)
    return worst_code(codes)


def _asked(file: Path | None, told: Mapping[str, object], options: tuple[str, ...]) -> list[Matrix]:
    """Return the matrices of a file, or of the command line. Raises `UsageError`."""
    if file is not None and told:
        raise UsageError(
            "--file defines the combinations: remove --target, --workload, --nemesis, --seed and "
            "--seeds"
        )
    matrices = (
        [msgspec.convert({**told, "options": options}, Matrix)]
        if file is None
        else [msgspec.structs.replace(m, options=m.options + options) for m in read_matrix(file)]
    )
    for matrix in matrices:
        _refuse_own(matrix.options)
    return matrices


def _refuse_own(options: Sequence[str]) -> None:
    """Raise `UsageError` for options that no run takes, or that the matrix gives itself."""
    if "--help" in options or "-h" in options:
        raise UsageError("for the options that can follow --, see `harness run --help`")
    group = click.get_current_context().parent
    context = run_options.make_context("run", list(options), parent=group)
    for name in sorted(OWN):
        if context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            option = "json or --quiet" if name == "form" else name.removesuffix("_dir")
            option = option.replace("_", "-")
            raise UsageError(f"--{option} applies to the whole matrix: pass it before --")


def _run_all(
    progress: Progress, folder: Path, outputs: Outputs, jobs: int, where: RunsCells
) -> list[int]:
    """Run the cells that have no verdict yet, some at a time; return the exit codes of all."""
    cells = progress.cells
    codes = []
    failed: list[Entry] = []
    first = outputs.begin(*(cell.name for cell in cells))
    done = dict(progress.finished(folder))
    for place, earlier in done.items():
        codes.append(outputs.add(first + place, earlier.read_results(), earlier).code)
    progress.write(folder)
    (folder / FAILED).unlink(missing_ok=True)  # they are tried again

    def run(place: int) -> tuple[int, Path | None, str]:
        outputs.started(first + place)
        return where.run(cells[place], folder)

    pool = ThreadPoolExecutor(jobs)
    try:
        left = [place for place in range(len(cells)) if place not in done]
        futures = {pool.submit(run, place): place for place in left}
        for future in _with_progress(futures, len(cells), quiet=not _has_screen(outputs)):
            place = futures[future]
            code, path, error = future.result()
            if path is None:
                outputs.failed(first + place, error)
                screen.echo_prose(f"error  {cells[place].name}: {error}", err=True)
                codes.append(code)
                failed.append(cells[place].failed(error))
                write_json(folder / FAILED, failed)
                continue
            found = Run(path)
            progress.runs[place] = str(path.relative_to(folder))
            progress.write(folder)
            codes.append(outputs.add(first + place, found.read_results(), found).code)
    except KeyboardInterrupt as e:
        pool.shutdown(wait=False, cancel_futures=True)
        where.interrupt()
        if _has_screen(outputs) and outputs.finished:
            runs = f"{len(codes)} of {counted(len(cells), 'run')} finished"
            outputs.close(runs, errors=len(failed), interrupted=True)
        raise Interrupted(
            f"interrupted; to continue, run: harness matrix --resume {shlex.quote(shown(folder))}"
        ) from e
    finally:
        pool.shutdown()
    return codes


def _has_screen(outputs: Outputs) -> bool:
    return outputs.form in ("text", "brief") and screen.is_terminal()


def _with_progress(
    futures: Collection[Future[Ended]], total: int, *, quiet: bool
) -> Iterator[Future[Ended]]:
    """Yield runs as they finish. The progress line is erased while the caller prints a run."""
    with LiveLine(quiet=quiet) as line:
        completed = as_completed(futures)
        for finished in range(total - len(futures), total):
            line(f"{finished} of {counted(total, 'run')} finished")
            future = next(completed)
            line("")
            yield future


def _links(entry: Entry, folder: Path) -> dict[str, str]:
    """Return a run's report path and the command that repeats the run, if it has a report."""
    run = Run(folder / entry.path)
    if not entry.path or not run.report.exists():
        return {}
    paths = links(run, run.read_record())
    return {name: paths[name] for name in ("report", "again")}


def _print_screen(found: Sequence[Entry], folder: Path, outputs: Outputs) -> None:
    """Print the table, the first run of each kind of failure, and the verdict last."""
    echo()
    rows = table(found)
    fits, figures = max(map(len, rows)) <= screen.size().columns, rows[0].index("valid")
    for row in rows:  # in a narrow terminal, the figures go below the name of their test
        for line in [row] if fits else [row[:figures].rstrip(), f"  {row[figures:]}"]:
            echo(line)
    for group in grouped(found):
        first = group.runs[0]
        label = Styled(first.verdict, COLOUR.get(first.verdict, "red"))
        heading = Styled(f"{group.what} ({counted(len(group.runs), 'run')})", bold=True)
        screen.show([()], screen.paragraph(label, heading, first.why))
        for name, text in _links(first, folder).items():
            screen.show(screen.copyable(name, text))
    screen.show([()], screen.copyable("all runs", shown(folder / "index.html")))
    errors = sum(each.verdict == "error" for each in found)
    outputs.close(counted(len(found), "run"), errors=errors)


def _print(found: Sequence[Entry], folder: Path) -> None:
    """Print a table of verdicts, and the failures by kind."""
    echo()
    for line in table(found):
        echo(line)
    for group in grouped(found):
        first = group.runs[0]
        echo()
        echo(f"{len(group.runs)} x {group.what}: {first.why}")
        for name, text in _links(first, folder).items():
            echo(f"  {name:8}{text}")
    echo()
    echo(f"all runs  {shown(folder / 'index.html')}")

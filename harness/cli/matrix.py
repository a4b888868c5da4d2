"""`harness matrix`: runs every combination of targets, workloads, faults and seeds."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from itertools import zip_longest
from pathlib import Path

import click
import msgspec
from click.core import ParameterSource

from harness.campaigns.engine import Executor
from harness.campaigns.matrix import STATE, Matrix, MatrixState, read_matrix, read_state, run_matrix
from harness.campaigns.workers import workers
from harness.cli.completion import name_completer, name_list_completer
from harness.cli.file_options import CommandWithTestFile
from harness.cli.gate_options import GATE_OPTION
from harness.cli.output import screen
from harness.cli.output.results import Outputs, output_options
from harness.cli.output.text import RESULTS, LiveLine
from harness.cli.output.verdict import links
from harness.cli.parameters import OUTPUT_GROUPS, SCHEDULER_OPTION, RenamedOption
from harness.cli.run import command as run_options
from harness.errors import UsageError
from harness.history.sentences import format_count
from harness.printing import Styled, display_path, echo
from harness.report.comparison import Comparison, comparisons
from harness.report.overview import group_failures, table, write_overview
from harness.results import Run, plan_run
from harness.results.listing import Entry, entries
from harness.running.events import DESTINATION_PREFIX
from harness.verdicts import worst_code

# Options of `harness run` that `harness matrix` sets itself. They are rejected after `--`.
MATRIX_OPTIONS = frozenset(
    {"target", "workload", "nemesis", "seed", "test_count", "repeat", "results_dir", "form",
     "junit", "summary", "baseline", "allow_unknown", "verbose", "until_invalid"}
)  # fmt: skip


@click.command(
    name="matrix",
    cls=CommandWithTestFile,
    context_settings={"ignore_unknown_options": False},
    refused={
        flag: f"options of `harness run` go after --: harness matrix -- {flag} …"
        for group in run_options.grouped_options().values()
        for option in group
        if option.name not in {*MATRIX_OPTIONS, "gate"}
        for flag in option.opts
    },
    groups={
        "Common options": "--target --workload --nemesis --runs --jobs",
        "Execution": "--seed --file --scheduler --resume",
        **OUTPUT_GROUPS,
    },
    examples={
        "Compare two targets under the same faults": (
            "harness matrix --target redis --target memorydb --nemesis partition,failover"
        ),
        "Try five seeds, with ten seconds per run": (
            "harness matrix --workload set --nemesis kill --runs 5 -- --time-limit 10"
        ),
        "Read the options and the combinations from a file": "harness matrix test.toml --jobs 2",
    },
)
@click.option(
    "--target",
    "targets",
    multiple=True,
    shell_complete=name_completer("harness.targets"),
    metavar="NAME",
    help="Database to test. Can be repeated.  [default: redis]",
)
@click.option(
    "--workload",
    "workloads",
    multiple=True,
    shell_complete=name_completer("harness.workloads"),
    metavar="NAME",
    help="Workload to run. Can be repeated.  [default: register]",
)
@click.option(
    "--nemesis",
    "nemeses",
    multiple=True,
    shell_complete=name_list_completer("harness.faults", "none", "all"),
    metavar="FAULTS",
    help="Faults of one run, such as partition,kill. Repeat the option for runs with other "
    "faults.  [default: none]",
)
@click.option(
    "--runs",
    "--seeds",
    "seeds",
    cls=RenamedOption,
    type=click.IntRange(min=1),
    metavar="N",
    help="Number of runs of each combination, with consecutive seeds.  [default: 1]",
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
@SCHEDULER_OPTION
@click.option(
    "--resume",
    is_flag=False,
    flag_value="",
    default=None,
    metavar="[FOLDER]",
    help="Continue the latest interrupted matrix, or the matrix in FOLDER.",
)
@GATE_OPTION
@output_options
@RESULTS
@click.argument("options", nargs=-1, type=click.UNPROCESSED, metavar="[FILE] [-- RUN_OPTIONS]")
def command(
    outputs: Outputs,
    results_dir: Path,
    file: Path | None,
    jobs: int | None,
    scheduler: str | None,
    resume: str | None,
    gate: tuple[str, ...],
    options: tuple[str, ...],
    **params: tuple[str, ...] | int | None,
) -> int:
    """Run every combination of targets, workloads, faults and seeds.

    Prints a table of the verdicts, puts the results of several targets side by side, and writes an
    overview page. RUN_OPTIONS are options of `harness run` that apply to every run. FILE is a test
    file, as for `harness run`; its table [matrix] lists the alternatives. The exit code is that of
    the worst run.
    """
    if options and not options[0].startswith("-"):
        options = options[1:]  # the test file, which has already been translated into options
    if gate:  # each run stores the gate, so that --resume keeps it
        options = ("--gate", ",".join(gate), *options)
    if outputs.form == "text" and not screen.is_verbose():
        outputs.form = "brief"
    axes = {name: value for name, value in params.items() if value not in (None, ())}
    if resume is not None:
        if axes or file is not None or options:
            raise UsageError(
                "--resume reuses the original options: remove --target, --workload, --nemesis, "
                "--seed, --runs, --gate, --file and any options after --"
            )
        folder = STATE.find(resume, results_dir)
        state, folder = read_state(folder), folder.resolve()
    else:
        state = MatrixState.new(_load_matrices(file, axes, options))
        folder = plan_run(results_dir, "matrix").path
    if scheduler is None:
        jobs = jobs or max(1, (os.cpu_count() or 1) // 2)
    with workers(jobs, scheduler) as executor:
        codes = _run_remaining_cells(state, folder, outputs, executor)
    # With --resume, an interrupted run is repeated in a new folder. Skip its old folder, whose
    # verdict is still `running`.
    found = [each for each in entries(folder) if each.verdict != "running"]
    compared = comparisons(found, folder, [cell.target for cell in state.cells])
    write_overview(folder / "index.html", found, title=f"{len(state.runs)} runs", compared=compared)
    if _uses_terminal_layout(outputs):
        _print_for_terminal(found, compared, folder, outputs)
    elif outputs.form != "json":
        if outputs.form != "line":
            _print_comparisons(compared, folder)
        _print_plain(found, folder)
    return worst_code(codes)


def _load_matrices(
    file: Path | None, axes: Mapping[str, object], options: tuple[str, ...]
) -> list[Matrix]:
    """Return the combinations of runs that --file or the command line defines.

    Raises `UsageError`.
    """
    if file is not None and axes:
        raise UsageError(
            "--file defines the combinations: remove --target, --workload, --nemesis, --seed and "
            "--runs"
        )
    matrices = (
        [msgspec.convert({**axes, "options": options}, Matrix)]
        if file is None
        else [msgspec.structs.replace(m, options=m.options + options) for m in read_matrix(file)]
    )
    for matrix in matrices:
        _validate_run_options(matrix.options)
    return matrices


def _validate_run_options(options: Sequence[str]) -> None:
    """Raise `UsageError` for options that `harness run` rejects, or that the matrix sets itself."""
    if "--help" in options or "-h" in options:
        raise UsageError("for the options that can follow --, see `harness run --help`")
    group = click.get_current_context().parent
    file = run_options.typed_options(click.Context(run_options), list(options))[0].get("test_file")
    if isinstance(file, str):
        raise UsageError(f"unexpected argument {file}: a matrix takes one test file, before --")
    context = run_options.make_context("run", list(options), parent=group)
    for name in sorted(MATRIX_OPTIONS):
        if context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            option = "json or --quiet" if name == "form" else name.removesuffix("_dir")
            option = option.replace("_", "-").replace("test-count", "runs")
            if name in ("repeat", "until_invalid"):
                raise UsageError("a matrix runs every combination: remove --until-invalid")
            raise UsageError(f"--{option} applies to the whole matrix: pass it before --")


def _run_remaining_cells(
    state: MatrixState, folder: Path, outputs: Outputs, executor: Executor
) -> list[int]:
    """Run and print the combinations that have no verdict yet. Return the exit codes of all."""
    cells = state.cells
    first = outputs.announce_runs(*(cell.name for cell in cells))
    codes = [
        outputs.add(first + index, run.read_results(), run).code
        for index, run in state.completed(folder).items()
    ]

    def progress() -> str:
        return f"{len(codes)} of {format_count(len(cells), 'run')} finished"

    destinations: set[str] = set()

    def show_destination(text: str) -> None:
        if text.startswith(DESTINATION_PREFIX) and text not in destinations:
            destinations.add(text)
            line(text)

    results = run_matrix(
        state, folder, executor, lambda index: outputs.mark_started(first + index), show_destination
    )
    try:
        with LiveLine(quiet=not _uses_terminal_layout(outputs)) as line:
            line(progress())
            for index, result in results:
                line("")
                if result.path is None:
                    outputs.mark_failed(first + index, result.error)
                    screen.echo_prose(f"error  {cells[index].name}: {result.error}", err=True)
                    codes.append(result.exit_code)
                else:
                    run = Run(folder / result.path)
                    codes.append(outputs.add(first + index, run.read_results(), run).code)
                line(progress())
    except KeyboardInterrupt as e:
        if _uses_terminal_layout(outputs) and outputs.finished:
            outputs.close(progress(), errors=len(codes) - len(outputs.finished), interrupted=True)
        raise STATE.interrupted(folder) from e
    return codes


def _uses_terminal_layout(outputs: Outputs) -> bool:
    return outputs.form in ("text", "brief") and screen.is_terminal()


def _report_and_rerun_links(entry: Entry, folder: Path) -> dict[str, str]:
    """Return a run's report path and the command that repeats the run, if it has a report."""
    run = Run(folder / entry.path)
    if not entry.path or not run.report.exists():
        return {}
    paths = links(run, run.read_record())
    return {name: paths[name] for name in ("report", "again")}


def _print_comparisons(compared: Sequence[Comparison], folder: Path) -> None:
    """Print the targets side by side, with the caveats and the reports of the failures."""
    for each in compared:
        rows = [
            ["", *(column.run.target for column in each.columns)],
            ["Verdict", *(column.verdict for column in each.columns)],
        ]
        for label in each.labels:
            clauses = (column.text(label).split("; ") for column in each.columns)
            rows += map(list, zip_longest([label], *clauses, fillvalue=""))
        echo()
        echo(Styled(each.title, bold=True))
        for line in screen.table_lines(rows, piped_width=100):
            echo(line)
        for remark in each.remarks:
            screen.echo_prose(remark)
        for run in (column.run for column in each.columns if column.run.verdict == "invalid"):
            echo(f"Counterexample for {run.target}: {display_path(Run(folder / run.path).report)}")


def _print_for_terminal(
    found: Sequence[Entry], compared: Sequence[Comparison], folder: Path, outputs: Outputs
) -> None:
    """Print the table, the first run of each kind of failure, the comparisons and the verdict."""
    echo()
    rows = table(found)
    fits, counts_column = (
        max(map(len, rows)) <= screen.terminal_size().columns,
        rows[0].index("valid"),
    )
    for row in rows:  # in a narrow terminal, print the counts below the test's name
        for line in [row] if fits else [row[:counts_column].rstrip(), f"  {row[counts_column:]}"]:
            echo(line)
    for group in group_failures(found):
        first = group.runs[0]
        colour = "yellow" if first.verdict == "unknown" else "red"
        label = Styled(first.verdict, colour)
        heading = Styled(f"{group.what} ({format_count(len(group.runs), 'run')})", bold=True)
        screen.show([()], screen.paragraph(label, heading, group.why))
        for name, text in _report_and_rerun_links(first, folder).items():
            screen.show(screen.copyable_line(name, text))
    _print_comparisons(compared, folder)
    screen.show([()], screen.copyable_line("all runs", display_path(folder / "index.html")))
    errors = sum(each.verdict == "error" for each in found)
    outputs.close(format_count(len(found), "run"), errors=errors)


def _print_plain(found: Sequence[Entry], folder: Path) -> None:
    """Print a table of verdicts, and the failures by kind."""
    echo()
    for line in table(found):
        echo(line)
    for group in group_failures(found):
        first = group.runs[0]
        echo()
        echo(f"{len(group.runs)} x {group.what}: {group.why}")
        for name, text in _report_and_rerun_links(first, folder).items():
            echo(f"  {name:8}{text}")
    echo()
    echo(f"all runs  {display_path(folder / 'index.html')}")

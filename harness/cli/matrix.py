"""`harness matrix`: runs every combination of targets, workloads, faults and seeds."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import click
import msgspec
from click.core import ParameterSource

from harness.campaigns.engine import Executor
from harness.campaigns.matrix import (
    DISPOSABLE,
    STATE,
    Matrix,
    MatrixState,
    read_matrix,
    read_state,
    refuse_too_many_runs,
    run_matrix,
)
from harness.campaigns.repeat import SERIES_STOPPED, has_unmet_request
from harness.campaigns.workers import workers
from harness.cli.arguments import options_of, split_arguments
from harness.cli.commands import run_command
from harness.cli.completion import name_completer, name_list_completer
from harness.cli.file_options import MATRIX_AXES, WHOLE_MATRIX_OPTIONS
from harness.cli.gate_options import GATE_OPTION
from harness.cli.matrix_axes import COMBINATIONS, Combination, MatrixCommand
from harness.cli.matrix_names import named_tests
from harness.cli.output import screen
from harness.cli.output.matrix import report_matrix, uses_terminal_layout
from harness.cli.output.results import Outputs, output_options
from harness.cli.output.text import RESULTS, LiveLine
from harness.cli.parameters import OUTPUT_GROUPS, SCHEDULER_OPTION, RenamedOption
from harness.cli.resumed_secrets import export_secrets, exported_logins
from harness.cli.run import command as run_options
from harness.errors import UsageError
from harness.inputs.secret_rule import is_password
from harness.report.pooled.statistics import MIN_RUNS_TO_RANK
from harness.results import Run, plan_run
from harness.results.listing import entries
from harness.running.events import DESTINATION_PREFIX
from harness.verdicts import USAGE, worst_code
from harness.wording.sentences import format_count

# Options of `harness run` that `harness matrix` sets itself. They are rejected after `--`.
MATRIX_OPTIONS = WHOLE_MATRIX_OPTIONS.union(MATRIX_AXES)


@click.command(
    name="matrix",
    cls=MatrixCommand,
    context_settings={"ignore_unknown_options": False},
    groups={
        "Common options": "--target --workload --nemesis --runs --jobs",
        "Execution": "--seed --file --scheduler --resume",
        **OUTPUT_GROUPS,
    },
    examples={
        "Compare two targets under the same faults": (
            "harness matrix --target redis --target memorydb --nemesis partition,failover"
        ),
        "Compare two write concerns": (
            "harness matrix --nemesis kill --write-concern none --write-concern wait=1"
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
    help="Read the combinations from [[matrix]] tables, an older format than the test file.",
)
@click.option(
    "--jobs",
    type=click.IntRange(min=1),
    default=None,
    metavar="N",
    help="Number of runs in parallel.  [default: one per CPU if all runs are simulated, otherwise "
    "half as many; with --scheduler, the capacity of its workers]",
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
@click.argument("options", nargs=-1, type=click.UNPROCESSED, metavar="[FILE] [RUN_OPTIONS]")
def command(
    outputs: Outputs,
    results_dir: Path,
    jobs: int | None,
    scheduler: str | None,
    resume: str | None,
    **params: Any,
) -> int:
    """Run every combination of targets, workloads, faults and seeds.

    RUN_OPTIONS are options of `harness run`; repeat one to compare its values. FILE is a test file,
    as for `harness run`. Its table [matrix] lists the alternatives of any option, and its tables
    [variants.NAME] name sets of options. Prints a table that pools the runs of each
    combination, and writes an overview page. The exit code is that of the worst run.
    """
    if outputs.form == "text" and not screen.is_verbose():
        outputs.form = "brief"
    if resume is not None:
        if any(value not in (None, ()) for name, value in params.items() if name != "options"):
            raise UsageError(
                "--resume reuses the original options: remove --runs, --file and the options of "
                "`harness run`"
            )
        folder = STATE.find(resume, results_dir)
        combinations = click.get_current_context().meta[COMBINATIONS]
        words = [word for each in combinations for word in each.params["options"]]
        stored = [word for matrix in STATE.read(folder).matrices for word in matrix.options]
        others = (word for word in words if word != DISPOSABLE)
        export_secrets(split_arguments(others, options_of("run")), stored)
        state, folder = read_state(folder), folder.resolve()
        state.matrices = [m.with_consent(disposable=DISPOSABLE in words) for m in state.matrices]
    else:
        state = _new_state(click.get_current_context().meta[COMBINATIONS], scheduler)
        folder = plan_run(results_dir, "matrix").path
    outputs.lists_runs = not _tests_configuration(state) and not _pools_variants(state)
    if scheduler is None:
        # In real time, servers that compete for a CPU would distort each other's timing.
        if jobs is None and not all(cell.is_simulated for cell in state.cells):
            jobs = max(1, (os.cpu_count() or 1) // 2)
    elif any(cell.requests_failover for cell in state.cells):
        raise UsageError(
            "Dask repeats the run of a lost worker, which would request its failover twice: "
            "remove --scheduler"
        )
    with workers(jobs, scheduler) as executor:
        codes = _run_remaining_cells(state, folder, outputs, executor)
    # With --resume, an interrupted run is repeated in a new folder. Skip its old folder, whose
    # verdict is still `running`.
    found = [each for each in entries(folder) if each.verdict != "running"]
    # A run's folder can have another name than its cell, for example with --driver.
    order = [
        Path(path).parent.name if path else cell.name
        for cell, path in zip(state.cells, state.runs, strict=True)
    ]
    report_matrix(found, folder, outputs, order, state.scenarios)
    return worst_code(codes)


def _tests_configuration(state: MatrixState) -> bool:
    """Return whether the output will begin with a grid; see `Scenario.tests_configuration`."""
    cells = state.cells
    has_file = any(each.partition("=")[0] == "--config" for cell in cells for each in cell.options)
    return has_file and all(cell.variant and cell.faults in state.scenarios for cell in cells)


def _pools_variants(state: MatrixState) -> bool:
    """Return whether the matrix compares variants over enough runs to rank them."""
    has_variants = len({(cell.target, cell.variant) for cell in state.cells}) > 1
    return has_variants and all(each.seeds >= MIN_RUNS_TO_RANK for each in state.matrices)


def _new_state(combinations: Sequence[Combination], scheduler: str | None) -> MatrixState:
    """Return the state of a matrix that has not started. Raises `UsageError`."""
    from harness.cli.matrix_schedule import with_common_schedule

    matrices: list[Matrix] = []
    names: dict[str, set[str]] = {}
    for params, scenario in combinations:
        matrices += _load_matrices(params)
        refuse_too_many_runs(matrices)
        names.setdefault(next(matrices[-1].cells()).faults, set()).add(scenario)
    # Scenarios become equal if a variant overrides their faults.
    tests = named_tests(list(dict.fromkeys(matrices)) if len(combinations) > 1 else matrices)
    # Without variants, and in [[matrix]] tables, an unsupported combination fails only its own run.
    flags = {option.partition("=")[0] for test in tests for option in test.options}
    has_variants = "--variant" in flags and combinations[0].params["file"] is None
    # Targets refuse `--option requirepass=…`; say so once, instead of once for each run.
    arguments = (e for test in tests for e in split_arguments(test.options, options_of("run")))
    has_password = any(e.flag == "--option" and is_password(e.key, e.value) for e in arguments)
    if has_variants or has_password or flags & {"--config", "--sentinel-config"}:
        tests = with_common_schedule(tests, is_remote=scheduler is not None)
    state = MatrixState.new(tests)
    state.password_variables = exported_logins()
    for faults, scenarios in names.items():
        if len(scenarios) == 1 and (name := scenarios.pop()):
            state.scenarios[faults] = name
    return state


def _load_matrices(params: Mapping[str, Any]) -> list[Matrix]:
    """Return the runs that --file or the other parameters define. Raises `UsageError`."""
    axes = {n: params[n] for n in Matrix.__struct_fields__ if params[n] not in (None, ())}
    file, options = params["file"], axes.pop("options", ())
    if options and not options[0].startswith("-"):
        options = options[1:]  # the test file, which has already been translated into options
    if params["gate"]:  # each run stores the gate, so that --resume keeps it
        options = ("--gate", ",".join(params["gate"]), *options)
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
        raise UsageError(f"unexpected argument {file}: a matrix takes one test file")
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

    def mark_started(index: int) -> None:
        outputs.mark_started(first + index)

    results = run_matrix(state, folder, executor, run_command, mark_started, show_destination)
    try:
        with LiveLine(quiet=outputs.form not in ("text", "brief")) as line:
            line(progress())
            for index, result in results:
                line("")
                may_retry = cells[index].requests_failover and len(codes) + 1 < len(cells)
                if result.path is None:
                    outputs.mark_failed(first + index, result.error)
                    screen.echo_prose(f"error  {cells[index].name}: {result.error}", err=True)
                    codes.append(result.exit_code)
                    # Without results, the run's request may have been refused, or be pending.
                    stops = may_retry and result.exit_code != USAGE
                else:
                    run = Run(folder / result.path)
                    checked = run.read_results()
                    codes.append(outputs.add(first + index, checked, run).code)
                    stops = may_retry and has_unmet_request(run.read_record().spec, checked)
                if stops:
                    screen.echo_prose(f"{SERIES_STOPPED}; continue with --resume", err=True)
                    break
                line(progress())
    except KeyboardInterrupt as e:
        if uses_terminal_layout(outputs) and outputs.finished:
            outputs.close(progress(), errors=len(codes) - len(outputs.finished), interrupted=True)
        raise STATE.interrupted(folder) from e
    return codes

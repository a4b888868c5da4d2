"""`harness matrix`: one run for each combination of targets, workloads, faults and seeds.

Each combination, called a cell, is a `harness run`. In real time, it has a new process. Simulated
cells share worker processes, because starting Python would take as long as the run.

A cell is complete when it has a verdict. `--resume` repeats the cells that were interrupted or
could not start, and leaves their old folders in place.
"""

import contextlib
import io
import itertools
import json
import os
import signal
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor, Future
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import msgspec

from harness.campaigns.engine import Executor, Job, execute
from harness.campaigns.journal import StateFile, writing_to
from harness.campaigns.workers import collect_files, isolated, run_process, unpack
from harness.errors import UsageError
from harness.inputs.addresses import parse_server_addresses
from harness.inputs.credentials import PASSWORD_VARIABLE, SENTINEL_PASSWORD_VARIABLE
from harness.inputs.description_file import read_description
from harness.inputs.fault_parameters import format_nemesis, parse_nemesis
from harness.inputs.files import read_toml
from harness.inputs.search_path import python_command
from harness.inputs.stored_secrets import SecretHider, require_variables, with_secrets
from harness.inputs.user_errors import describe_exception
from harness.results import Run, write_json
from harness.results.listing import FAILED_RUNS_FILE, Entry
from harness.spec import DEFAULT_WORKLOAD, Spec, default_server_port, directory_name
from harness.verdicts import CRASH, WITHOUT_VERDICT
from harness.wording.sentences import format_count

FORMAT: Final = 1
MAX_RUNS: Final = 100_000  # every run is held in memory, and listed in matrix.json
IN_MATRIX_VARIABLE: Final = "_HARNESS_IN_MATRIX"  # tells `harness run` that it is one of many runs
DISPOSABLE: Final = "--disposable"
# The options that can hold a login password, with the environment variables that replace them.
PASSWORD_VARIABLES: Final = {
    "--password": PASSWORD_VARIABLE,
    "--sentinel-password": SENTINEL_PASSWORD_VARIABLE,
}
# The environment of a cell. The matrix writes one GitHub Actions job summary for all its runs.
_CELL_VARIABLES: Final = {"GITHUB_STEP_SUMMARY": "", IN_MATRIX_VARIABLE: "1"}
Names = Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
# Executes the arguments of `harness` in this process, and returns the exit code.
RunCommand = Callable[[list[str]], int]


class Matrix(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The targets, workloads, faults and seeds whose combinations `harness matrix` runs.

    Attributes:
        workloads: An empty name stands for the default workload.
        seeds: The number of consecutive seeds, starting at `seed`.
        options: Arguments of `harness run` that apply to every run.
    """

    targets: Names = ("redis",)
    workloads: Names = ("",)
    nemeses: Names = ("none",)
    seeds: Annotated[int, msgspec.Meta(ge=1)] = 1
    seed: int = 1
    options: tuple[str, ...] = ()

    def cells(self) -> Iterator[Cell]:
        """Yield every combination of target, workload, faults and seed."""
        combinations = itertools.product(
            self.targets, self.workloads, self.nemeses, range(self.seed, self.seed + self.seeds)
        )
        return (Cell(*each, options=self._options_for(each[2])) for each in combinations)

    def tests(self) -> Iterator[Matrix]:
        """Yield a matrix for each combination of target, workload and faults."""
        for cell in msgspec.structs.replace(self, seeds=1).cells():
            yield msgspec.structs.replace(
                self,
                targets=(cell.target,),
                workloads=(cell.workload,),
                nemeses=(cell.nemesis,),
                options=tuple(cell.options),
            )

    def without_passwords(self) -> Matrix:
        """Return a copy without the login passwords."""
        options = []
        for option in _with_joined_logins(self.options):
            flag, _, value = option.partition("=")
            if _password_variable(option) is None:
                options.append(option)
            elif flag == "--nodes":
                found = parse_server_addresses(value, port=default_server_port(self.targets[0]))
                options.append(f"--nodes={found.text}")
                options += [f"--user={found.username}"] if found.username else []
                options += ["--tls"] if found.tls else []
        return msgspec.structs.replace(self, options=tuple(options))

    def with_consent(self, *, disposable: bool) -> Matrix:
        """Return a copy with or without --disposable."""
        others = tuple(option for option in self.options if option != DISPOSABLE)
        return msgspec.structs.replace(self, options=others + (DISPOSABLE,) * disposable)

    def _options_for(self, nemesis: str) -> tuple[str, ...]:
        """Return the options without the custom faults that only other cells select.

        `harness run` rejects a --fault-command that its --nemesis does not select.
        """
        selected = {text: set(parse_nemesis(text)[0].split(",")) for text in self.nemeses}
        of_others = set().union(*selected.values()) - selected[nemesis]
        options = list(self.options)
        for i in reversed(range(len(options) - 2)):
            if options[i] == "--fault-command" and options[i + 1] in of_others:
                del options[i : i + 3]
        return tuple(options)


def refuse_too_many_runs(matrices: Sequence[Matrix]) -> None:
    """Raise `UsageError` if the matrices together exceed `MAX_RUNS`, without listing their runs."""
    count = sum(len(m.targets) * len(m.workloads) * len(m.nemeses) * m.seeds for m in matrices)
    if count > MAX_RUNS:
        raise UsageError(
            f"the matrix has at least {count:,} runs, but the limit is {MAX_RUNS:,}: lower --runs, "
            "or use `harness hunt`"
        )


def _with_joined_logins(options: Sequence[str]) -> Iterator[str]:
    """Yield the options. Those that can hold a login have the form `--flag=value`."""
    remaining = iter(options)
    for option in remaining:
        is_login = option == "--nodes" or option in PASSWORD_VARIABLES
        yield f"{option}={next(remaining, '')}" if is_login else option


def _password_variable(option: str) -> str | None:
    """Return the environment variable for the password in an option; None if it has none."""
    flag, _, value = option.partition("=")
    if flag == "--nodes" and "://" in value and parse_server_addresses(value).password:
        flag = "--password"
    return PASSWORD_VARIABLES.get(flag) if value else None


class Cell(NamedTuple):
    """One run of a matrix: a combination of target, workload, faults and seed."""

    target: str
    workload: str
    nemesis: str
    seed: int
    options: Sequence[str]

    def _option(self, flag: str) -> str:
        """Return the last value of an option, or ""."""
        arguments = [part for option in self.options for part in option.split("=", 1)]
        return dict(itertools.pairwise(arguments)).get(flag, "")

    @property
    def variant(self) -> str:
        return self._option("--variant")

    @property
    def faults(self) -> str:
        """The nemesis as a stored run spells it."""
        return format_nemesis(*parse_nemesis(self.nemesis))

    @property
    def requests_failover(self) -> bool:
        """Whether the run's `Spec` will have requested failovers."""
        from harness.nemesis.user_command import read_fault_commands

        arguments = [
            part
            for option in self.options
            for part in (option.split("=", 1) if option.startswith("--") else [option])
        ]
        triples = zip(arguments, arguments[1:], arguments[2:], strict=False)
        given = tuple((name, text) for flag, name, text in triples if flag == "--fault-command")
        path = Path(self._option("--fault-commands"))
        commands = read_fault_commands(given, path if path.is_file() else None)
        return bool(Spec(fault_commands=commands).requested_failovers)

    @property
    def simulates_binary(self) -> bool:
        """Whether the run executes a real server in the simulator."""
        from harness.db import TARGETS, features_of
        from harness.registry import load

        with contextlib.suppress(UsageError):  # the run itself reports an unknown target
            return self.is_simulated and features_of(load(TARGETS, self.target)).runs_binary
        return False

    @property
    def is_simulated(self) -> bool:
        return self._option("--env") == "simulated"

    @property
    def has_zones(self) -> bool:
        from harness.environments.zones import OPTION

        return ("--env-option", OPTION) in itertools.pairwise(
            part for option in self.options for part in option.split("=")
        )

    def _system_and_workload(self) -> tuple[str, str]:
        """Return the names to show. A described cluster replaces the target."""
        if file := self._option("--database"):
            described = read_description(file)
            return described.name, self.workload or (*described.workloads, DEFAULT_WORKLOAD)[0]
        return self.target, self.workload or DEFAULT_WORKLOAD

    @property
    def name(self) -> str:
        return directory_name(*self._system_and_workload(), self.faults, self.variant)

    def error_entry(self, why: str) -> Entry:
        """Return the entry in `failed.json` of a run without a verdict."""
        system, workload = self._system_and_workload()
        return Entry(
            path="",
            test=self.name,
            target=system,
            version="",
            workload=workload,
            nemesis=self.faults,
            variant=self.variant,
            seed=self.seed,
            started="",
            verdict="error",
            why=why,
        )

    @property
    def arguments(self) -> list[str]:
        """The arguments of `harness run`."""
        return [
            "--target",
            self.target,
            "--workload",
            self.workload,
            "--nemesis",
            self.nemesis,
            "--seed",
            str(self.seed),
            *self.options,
        ]

    def command(self, results: Path) -> list[str]:
        """Return the arguments of `harness` that store the run under `results`."""
        return ["run", "--json", "--results", str(results), *self.arguments]


def with_common_network(cells: Sequence[Cell]) -> list[Cell]:
    """Give each simulated Python model the network of the real servers that it is compared with.

    The two kinds of target have different default delays. The delays become options, so that a
    run's own command line repeats it. The user's options follow them, and therefore win. With
    zones, all targets have the same network already.
    """
    real = {(c.workload, c.faults) for c in cells if c.simulates_binary and not c.has_zones}
    if not real:
        return list(cells)
    from harness.environments.simulated_servers import default_delays_ns

    result = []
    for cell in cells:
        delays = []
        is_model = cell.is_simulated and not cell.simulates_binary
        if (cell.workload, cell.faults) in real and is_model and not cell.has_zones:
            pairs = zip(("latency", "jitter"), default_delays_ns(cell.seed), strict=True)
            delays = [f"--env-option={name}={ns / 1e6:g}ms" for name, ns in pairs]
        result.append(cell._replace(options=(*delays, *cell.options)))
    return result


class CellResult(NamedTuple):
    """How one run of a matrix ended.

    Attributes:
        path: The run's folder, relative to the matrix's; None if the run has no verdict.
        error: Why the run has no verdict.
    """

    exit_code: int
    path: str | None
    error: str = ""


class MatrixState(msgspec.Struct, kw_only=True):
    """The content of `matrix.json`.

    Attributes:
        runs: The folder of each run (`CellResult.path`), in the order of `cells`.
        scenarios: The names that the test file gives to faults, by `Cell.faults`.
        password_variables: The environment variables that must supply the passwords which were
            removed from the options.
    """

    format: int = FORMAT
    matrices: list[Matrix]
    runs: list[str | None]
    scenarios: dict[str, str] = {}
    password_variables: list[str] = []

    @classmethod
    def new(cls, matrices: list[Matrix]) -> MatrixState:
        return cls(matrices=matrices, runs=[None for matrix in matrices for _ in matrix.cells()])

    @property
    def cells(self) -> list[Cell]:
        """Return every combination of target, workload, faults and seed to run."""
        return [cell for matrix in self.matrices for cell in matrix.cells()]

    def write(self, folder: Path) -> None:
        """Write `matrix.json`, without secrets, and without the consent of --disposable."""
        replace, hider = msgspec.structs.replace, SecretHider()
        matrices = [matrix.with_consent(disposable=False) for matrix in self.matrices]
        options = (each for m in self.matrices for each in _with_joined_logins(m.options))
        variables = filter(None, map(_password_variable, options))
        stored = replace(
            self,
            matrices=[
                replace(
                    hider.hide(replace(matrix, options=())),
                    options=tuple(hider.arguments(matrix.without_passwords().options)),
                )
                for matrix in matrices
            ],
            password_variables=sorted({*self.password_variables, *variables}),
        )
        STATE.write(folder, stored)

    def completed(self, folder: Path) -> dict[int, Run]:
        """Return the runs whose verdict is still on disk, by their index in `cells`."""
        runs = {i: Run(folder / path) for i, path in enumerate(self.runs) if path is not None}
        return {index: run for index, run in runs.items() if run.results.exists()}


STATE: Final = StateFile(
    command="matrix",
    content=MatrixState,
    format=FORMAT,
    unreadable="cannot read matrix.json: {}",
    malformed="matrix.json does not describe a matrix: {}",
    too_new="written by a later version of harness (format {}): update harness",
)


class _MatrixFile(msgspec.Struct, forbid_unknown_fields=True):
    matrix: Annotated[list[Matrix], msgspec.Meta(min_length=1)]


def read_matrix(path: Path) -> list[Matrix]:
    """Read the `[[matrix]]` tables of a TOML file. Raises `UsageError`."""
    tables = read_toml(path, "--file")
    try:
        return msgspec.convert(tables, _MatrixFile).matrix
    except msgspec.ValidationError as e:
        raise UsageError(f"--file {path}: {e}") from e


def read_state(folder: Path) -> MatrixState:
    """Return the state of a matrix to resume, with its secrets. Raises `UsageError`."""
    state = STATE.read(folder)
    refuse_too_many_runs(state.matrices)
    if len(state.runs) != len(state.cells):
        raise UsageError(
            f"--resume {folder}: {STATE.name} is damaged: it lists "
            f"{format_count(len(state.runs), 'run')} for "
            f"{format_count(len(state.cells), 'combination')}, "
            "but must have one entry for each"
        )
    try:
        require_variables(state.password_variables)
        state.matrices = with_secrets(state.matrices)
    except UsageError as e:
        raise UsageError(f"--resume {folder}: {e}, or pass its option again") from e
    return state


def run_matrix(
    state: MatrixState,
    folder: Path,
    executor: Executor,
    run_command: RunCommand,
    on_start: Callable[[int], None],
    on_stderr: Callable[[str], None] | None = None,
) -> Iterator[tuple[int, CellResult]]:
    """Execute the matrix's runs that have no verdict yet, and yield each index and result.

    A result is stored before it is yielded. `on_start` receives the index of a run in `state.cells`
    when that run starts. `on_stderr` receives the stderr lines of local runs in real time, in
    their threads. `run_command` must be picklable.
    """
    cells, completed = with_common_network(state.cells), state.completed(folder)
    with writing_to(folder):
        state.write(folder)
    errors: list[Entry] = []
    # Discard the earlier errors, because the runs that had them are about to be repeated.
    (folder / FAILED_RUNS_FILE).unlink(missing_ok=True)
    # Read the capacity only once. If the remote scheduler is lost later, each remaining run then
    # fails with an error, and the matrix's overview is still written.
    capacity = executor.capacity()
    if any(cell.requests_failover for cell in cells):
        capacity = 1  # a provider performs one failover at a time
    executor = replace(executor, capacity=lambda: capacity)
    run_cell = partial(_run_cell, run_command)
    if executor.is_remote:
        jobs = (Job(i, partial(collect_files, run_cell, cell)) for i, cell in enumerate(cells))
    else:
        jobs = (Job(i, partial(run_cell, cell, folder, on_stderr)) for i, cell in enumerate(cells))
    for index, future in execute(jobs, executor, completed=completed, on_start=on_start):
        result = _receive_remote_result(future, folder) if executor.is_remote else future.result()
        if result.path is None:
            errors.append(cells[index].error_entry(result.error))
            write_json(folder / FAILED_RUNS_FILE, errors)
        else:
            state.runs[index] = result.path
            state.write(folder)
        yield index, result


def _run_cell(
    run_command: RunCommand,
    cell: Cell,
    folder: Path,
    on_stderr: Callable[[str], None] | None = None,
) -> CellResult:
    """Execute one run of the matrix in a child process, and return how it ended."""
    if cell.is_simulated:
        try:
            code, stdout, stderr = isolated(_run_in_worker, run_command, cell.command(folder))
        except BrokenExecutor as e:
            return CellResult(CRASH, None, str(e))
    else:
        argv = python_command("harness", *cell.command(folder))
        code, stdout, stderr = run_process(argv, {**os.environ, **_CELL_VARIABLES}, on_stderr)
    try:
        report = Path(json.loads(stdout)["report"])
    except ValueError, KeyError:
        if code < 0:
            return CellResult(CRASH, None, f"the run was killed by {signal.Signals(-code).name}")
        last = stderr.strip().splitlines()[-1:] or ["the run exited without any output"]
        code = code if code in WITHOUT_VERDICT else CRASH
        return CellResult(code, None, last[0].removeprefix("harness: "))
    return CellResult(code, str(report.parent.relative_to(folder)))


def _run_in_worker(run_command: RunCommand, arguments: list[str]) -> tuple[int, str, str]:
    """Execute a command in this worker process, and return its exit code, stdout and stderr."""
    os.environ.update(_CELL_VARIABLES)
    with (
        contextlib.redirect_stdout(io.StringIO()) as stdout,
        contextlib.redirect_stderr(io.StringIO()) as stderr,
    ):
        code = run_command(arguments)
    return code, stdout.getvalue(), stderr.getvalue()


def _receive_remote_result(future: Future[tuple[CellResult, bytes]], folder: Path) -> CellResult:
    """Return the result of a run on a remote worker, and extract its files into `folder`."""
    try:
        result, files = future.result()
    except Exception as e:  # for example, the run has killed every worker that tried it
        return CellResult(CRASH, None, describe_exception(e))
    unpack(files, folder)
    return result

"""`harness run`: turn options into a spec and run it through the pipeline."""

from __future__ import annotations

import itertools
import secrets
from pathlib import Path
from typing import Any

import click
import msgspec
from click.core import ParameterSource

from harness import campaign
from harness.cli.completion import registered, registered_list
from harness.cli.outputs import Outputs, output_options
from harness.cli.parameters import Command, Number, Size, Time, Whole, tell
from harness.cli.place import place_options
from harness.cli.servers import (
    BINARY,
    ENVIRONMENT,
    FAULT_COMMAND,
    OPTION,
    PASSWORD,
    TLS,
    TLS_CA,
    TLS_CERT,
    USER,
)
from harness.cli.text import RESULTS, LiveLine, shown
from harness.errors import Interrupted, UsageError
from harness.history.record import Results
from harness.inputs.addresses import read
from harness.inputs.credentials import login_of
from harness.inputs.files import read_toml
from harness.nemesis import catalogue
from harness.nemesis.user_command import parse_command
from harness.place import Place
from harness.place import environment_of as environment_of  # was made here
from harness.results import Run, plan_run
from harness.running.resolving import resolved
from harness.spec import (
    APPLICATION,
    APPLICATION_S,
    Spec,
    directory_name,
    fault_names,
    parse_concurrency,
    parse_options,
    played,
    system_name,
    usual_port,
    usual_workload,
)
from harness.verdicts import FAILED, worst_code


def once(context: click.Context, option: click.Parameter, given: tuple[str, ...]) -> str:
    """Return the only value of an option; raises `UsageError` for several, of which a run would
    take the last."""
    if len(given) > 1:
        name = option.opts[0]
        several = "name them in one, as in partition,kill" if name == "--nemesis" else "give one"
        raise UsageError(f"{name} is given {len(given)} times: {several}, or call `harness matrix`")
    return fault_names(given[0]) if option.name == "nemesis" else given[0]


@click.command(name="run", cls=Command)
@click.option(
    "--target",
    default=("redis",),
    multiple=True,
    callback=once,
    shell_complete=registered("harness.targets"),
    help="System under test, see `harness list`, or module:Class.  [default: redis]",
)
@click.option(
    "--workload",
    default=("",),
    multiple=True,
    callback=once,
    shell_complete=registered("harness.workloads"),
    help="Operations of the clients and claims about them, see `harness list`.  "
    "[default: register]",
)
@click.option(
    "--application",
    default=None,
    metavar="'COMMAND …'",
    help="A program of yours that is the workload, as in 'pytest tests/shop': it finds the "
    "database by REDIS_URL and others, see docs/applications.md.",
)
@click.option(
    "--for",
    "repeat_s",
    type=Time(least=0.1),
    default=None,
    help="Repeat the application for so long, as in 60s.  [default: it runs once]",
)
@click.option(
    "--application-variable",
    "application_variables",
    multiple=True,
    metavar="NAME=VALUE",
    help="An environment variable for the application, as in 'CACHE_URL={url}'; may be repeated.",
)
@click.option(
    "--keep-values",
    is_flag=True,
    help="Keep all that the application stored: else the history that is left has digests of long "
    "values.",
)
@click.option(
    "--driver",
    default=None,
    metavar="DRIVER",
    help="Play the workload (set, queue, counter, lock or cache) through redis-py, valkey-glide, "
    "ioredis, node-redis or 'COMMAND …': see docs/drivers.md.",
)
@click.option(
    "--nemesis",
    default=("none",),
    multiple=True,
    callback=once,
    shell_complete=registered_list("harness.faults", "none", "all"),
    help="Faults, comma-separated (they overlap), `none` or `all`; see `harness list`.  "
    "[default: none]",
)
@ENVIRONMENT
@place_options(lambda option: option.help)
@FAULT_COMMAND
@click.option(
    "--fault-commands",
    "fault_file",
    type=click.Path(path_type=Path),
    default=None,
    help="A TOML file with such faults: tables with begin, heal and probe.",
)
@click.option(
    "--nodes",
    multiple=True,
    help="Number of nodes, or host:port,… of servers that already run, also as redis://, rediss:// "
    "or the path of a socket; may be repeated.  [default: 3; drawn by --nemesis all in a "
    "simulation]",
)
@click.option(
    "--concurrency",
    default="10",
    show_default=True,
    help="Clients: a number up to 2000, or 3n for three times the nodes.",
)
@click.option(
    "--rate",
    type=Number(),
    default=500.0,
    show_default=True,
    help="Operations a second over all clients; 0: no limit.",
)
@click.option(
    "--time-limit",
    "time_limit_s",
    type=Time(),
    default="30s",
    help="Length of the phase with faults.  [default: 30s; an application may take up to 10min]",
)
@click.option(
    "--interval",
    "interval_s",
    type=Time(),
    default=None,
    help="Mean time between the steps of a fault cycle.  [default: 1.5s, less in short runs]",
)
@click.option(
    "--rest",
    "rest_s",
    type=Time(),
    default=None,
    help="Mean time without a fault before each cycle. With 0 a fault meets what the one before it "
    "has left, such as a replica that is behind.  [default: the interval]",
)
@click.option(
    "--client-processes",
    type=int,
    help="Deal the clients to so many processes, for rates that one can't make; each has keys of "
    "its own.  [default: they are in that of the harness]",
)
@click.option(
    "--storm",
    is_flag=True,
    help="Have no cycles: each of the named faults begins and ends by itself, from a hundredth of "
    "the interval to twice that after the last one did.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=Time(),
    default=None,
    help="Time after which an operation's outcome counts as unknown.  [default: 0.25s to 5s, drawn "
    "for each client]",
)
@click.option(
    "--clients",
    type=click.Choice(["stubborn", "following"]),
    default=None,
    help="`stubborn`: half of the clients stay with a primary until it fails, as clients do that "
    "hear of no other; `following`: all go to the newest one.  [default: stubborn where the target "
    "promises that a superseded primary refuses them]",
)
@click.option(
    "--seed", type=int, default=None, help="Seed of all random choices.  [default: random]"
)
@click.option(
    "--test-count",
    type=click.IntRange(min=1),
    default=None,
    help="Number of runs, with seed, seed + 1, …  [default: 1]",
)
@OPTION
@click.option(
    "--env-option",
    "env_options",
    multiple=True,
    metavar="NAME=VALUE",
    help="An option that the class of the environment declares; may be repeated.",
)
@BINARY
@click.option(
    "--command",
    "program",
    default=None,
    metavar="'PROGRAM …'",
    help="How to start a server of yours, as in 'mydb --listen {host}:{port} [--follow {primary}]';"
    " the part in brackets is for replicas.",
)
@click.option(
    "--bug",
    default=None,
    help="Put a deliberate bug into a target of ours, see `harness list`: is it found?",
)
@click.option(
    "--port",
    "first_port",
    type=int,
    default=None,
    help="Port of the first node; the others use the ports after it.  [default: any]",
)
@USER
@PASSWORD
@TLS
@TLS_CA
@TLS_CERT
@click.option(
    "--expect",
    type=click.Choice(["valid", "invalid"]),
    default="valid",
    show_default=True,
    help="Expected verdict: with `invalid`, the exit code is 0 for invalid and 1 for valid.",
)
@click.option(
    "--write-concern",
    default="none",
    show_default=True,
    metavar="CONCERN",
    help="What must have a write before it counts as acknowledged: wait=N replicas, or "
    "waitaof=LOCAL,REPLICAS files.",
)
@click.option(
    "--value-size",
    type=Size(),
    default=None,
    help="How long each value is, as in 10kB; 0: numbers alone.  [default: most are numbers, some "
    "have up to 100 kB, with any bytes]",
)
@click.option(
    "--keys",
    type=Whole(),
    default=None,
    help="How many keys are written once and read until the end, as in 100k, beside those that "
    "change. For --workload register.  [default: 1000]",
)
@click.option(
    "--max-loss",
    "max_loss_s",
    type=Time(),
    help="What a failover may lose, as in 2s: the writes that were acknowledged so long before the "
    "next primary wrote. For --workload set.",
)
@click.option(
    "--max-unavailable",
    "max_unavailable_s",
    type=Time(),
    help="The longest time for which writes may fail, as in 10s.",
)
@click.option(
    "--max-recovery",
    "max_recovery_s",
    type=Time(),
    help="How soon after the last fault every shard must take writes and every replica follow.  "
    "[default: 60s, or as long as the settings of servers that already run need]",
)
@click.option(
    "--plan",
    default=None,
    help="A file with the faults to inject, instead of a drawn plan: a list of {at_s, fault, "
    "arguments, until_s}, or the test.json of a run.",
)
@click.option(
    "--beyond-tolerance",
    is_flag=True,
    help="Allow faults beyond the tolerance that the target declares.",
)
@click.option(
    "--require-ok",
    type=click.IntRange(min=0),
    default=0,
    metavar="N",
    help="How many operations must succeed; with fewer the verdict is unknown.",
)
@click.option(
    "--require-fault",
    "require_faults",
    multiple=True,
    metavar="NAME=N",
    help="How many faults of a kind must have an effect, as in partition=2.",
)
@click.option(
    "--max-p99",
    "max_p99_s",
    type=Time(),
    help="How long 99 % of each kind of operation may take at most, as in 50ms.",
)
@click.option(
    "--repeat",
    type=click.Choice(["until-invalid"]),
    default=None,
    help="Go on with the next seeds until a run fails, at most --test-count runs if that is given.",
)
@click.option("--trace", is_flag=True, help="Write each event of a simulated run to trace.log.")
@output_options
@RESULTS
def command(
    seed: int | None,
    test_count: int | None,
    outputs: Outputs,
    repeat: str | None,
    trace: bool,
    results_dir: Path,
    **given: Any,
) -> int:
    """Run a workload against a target while faults happen, and judge the history."""
    first_seed = secrets.randbelow(2**31) if seed is None else seed
    password = read_login(given)
    read_faults(given)
    read_application(given)
    faults = given["nemesis"] if given["plan"] is None else "plan"
    workload = played(given["workload"], given["driver"])
    name = directory_name(system_name(given["target"], given["program"]), workload, faults)
    last = test_count or (None if repeat else 1)
    for i in itertools.count() if last is None else range(last):
        begun = outputs.begin(name)
        spec = make_spec(first_seed + i, **given)
        folder = plan_run(results_dir, spec.directory_name)
        results = _run_one(spec, folder, password, trace=trace, quiet=outputs.form != "text")
        failed = outputs.add(begun, results, folder).code == FAILED
        if repeat and results.valid is False and (failed or spec.expect == "invalid"):
            break
    if len(outputs.finished) > 1:
        outputs.summarize()
    return worst_code([outcome.code for outcome in outputs.finished])


def make_spec(seed: int, *, concurrency: str, **given: Any) -> Spec:
    """Return the specification that the options give, without those of `read_login` and
    `read_faults` that it can't have. Raises `UsageError`."""
    spec = resolved(given_spec(seed, **given))
    workers = parse_concurrency(concurrency, spec.node_count)
    return msgspec.structs.replace(spec, concurrency=workers)


def given_spec(
    seed: int,
    *,
    environment: str | None,
    options: tuple[str, ...],
    env_options: tuple[str, ...],
    **given: Any,
) -> Spec:
    """Return the same without what the target and the seed add, and with the usual number of
    clients."""
    place = Place(**{name: given.pop(name) for name in Place.__struct_fields__})
    return Spec(
        seed=seed,
        environment=environment or "",
        place=place,
        options=parse_options(options),
        env_options=parse_options(env_options, "--env-option"),
        **given,
    )


def read_login(given: dict[str, Any]) -> str | None:
    """Put what `--nodes` says into the options for it, and return the password, which no
    specification has. Raises `UsageError`."""
    texts: tuple[str, ...] = given["nodes"]
    password: str | None = given.pop("password")
    numbers = [place for place, text in enumerate(texts) if text.strip().isdecimal()]
    # A number adds to nothing: it replaces what was given before it, and is replaced.
    last = numbers[-1] if numbers else -1
    addresses = texts[last + 1 :]
    given["nodes"] = int(texts[last]) if numbers and not addresses else None
    tell("--nodes", last + 1 + bool(addresses))
    if not addresses:
        return password
    found = read(" ".join(addresses), port=usual_port(given["target"]))
    login = login_of(found, given["username"], password, tls=given["tls"])
    given |= {"addresses": found.text, "username": login.username, "tls": login.tls}
    return login.password


def read_application(given: dict[str, Any]) -> None:
    """Read the options about an application, or a driver, and how long it may take. Raises
    `UsageError`."""
    variables = given["application_variables"]
    given["application_variables"] = parse_options(variables, "--application-variable")
    given["workload"] = given["workload"] or usual_workload(given["application"], given["driver"])
    if given["application"] is None:
        if given["workload"] == APPLICATION:
            raise UsageError("--workload application: give --application 'COMMAND …'")
        return
    source = click.get_current_context().get_parameter_source("time_limit_s")
    if source is ParameterSource.DEFAULT:
        given["time_limit_s"] = APPLICATION_S
    elif given["repeat_s"] is not None:
        raise UsageError("--for is the length of the run: leave out --time-limit")


def read_faults(given: dict[str, Any]) -> None:
    """Read the faults of the user's own, and the numbers that are required of faults. Raises
    `UsageError`."""
    commands = read_fault_commands(given["fault_commands"], given.pop("fault_file"))
    required = parse_required(given["require_faults"])
    refuse_unused(commands, given["nemesis"], given["plan"])
    for fault in required:
        catalogue.fault(fault, commands)  # raises `UsageError` for an unknown name
    given |= {"fault_commands": commands, "require_faults": required}


def parse_required(texts: tuple[str, ...]) -> dict[str, int]:
    """Return the numbers in `name=number` texts; raises `UsageError`."""
    required = {}
    for text in texts:
        name, _, number = text.partition("=")
        if not name or not number.isdecimal():
            raise UsageError(f"--require-fault {text}: give a fault and a number, as in kill=2")
        required[name] = int(number)
    return required


def read_fault_commands(given: tuple[tuple[str, str], ...], file: Path | None) -> dict[str, str]:
    """Return the user's faults by name, from the command line and a file. Raises `UsageError`."""
    commands = dict(given)
    if file is None:
        return commands
    for name, table in read_toml(file, "--fault-commands").items():
        if not isinstance(table, dict) or not all(isinstance(v, str) for v in table.values()):
            raise UsageError(f"--fault-commands {file}: {name} is not a table of texts")
        commands[name] = ";".join(f"{part}={text}" for part, text in table.items())
        if parse_command(name, commands[name]) != {n: t.strip() for n, t in table.items()}:
            raise UsageError(
                f"--fault-commands {file}: {name}: give begin, heal and probe, none of which has "
                "`;begin=`, `;heal=` or `;probe=` in it"
            )
    return commands


def refuse_unused(commands: dict[str, str], nemesis: str, plan: str | None) -> None:
    """Raise `UsageError` for a malformed command, and for one that no fault of the run is."""
    for name, text in commands.items():
        parse_command(name, text)
        if plan is None and name not in nemesis.split(","):
            raise UsageError(f"--fault-command {name}: give --nemesis {name} to use it")


def _run_one(spec: Spec, folder: Run, password: str | None, *, trace: bool, quiet: bool) -> Results:
    try:
        with LiveLine(quiet=quiet) as line:
            return campaign.run(spec, folder, password=password, say=line, trace=trace)
    except KeyboardInterrupt as e:
        kept = ""
        if folder.report.exists():
            kept = f"; what was recorded until then is in {shown(folder.report)}"
        elif folder.history.exists():
            kept = f"; the history is kept in {shown(folder.history)}"
        raise Interrupted(f"interrupted{kept}") from e

"""`harness up`: keep a database running in the background, for tests in any language."""

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal

import click

from harness.cli.completion import name_completer
from harness.cli.file_options import TEST_FILE_ARGUMENT, CommandWithTestFile
from harness.cli.gate_options import GATE_OPTION, MAX_DEGRADED_OPTION, MAX_UNAVAILABLE_OPTION
from harness.cli.output.text import RESULTS, LiveLine
from harness.cli.parameters import Time
from harness.cli.run import command as run_options
from harness.cli.run import parse_required_faults
from harness.cli.server_options import (
    ACL_FILE_OPTION,
    ANSWERS_AS_OPTION,
    BINARY_OPTION,
    CONFIG_FILE_OPTION,
    DATABASE_OPTION,
    DISPOSABLE_OPTION,
    ENVIRONMENT_OPTION,
    FAULT_COMMAND_OPTION,
    KEY_PREFIX_OPTION,
    PASSWORD_COMMAND_OPTION,
    PASSWORD_OPTION,
    SENTINEL_CONFIG_FILE_OPTION,
    SENTINEL_PASSWORD_OPTION,
    SENTINEL_USER_OPTION,
    SERVER_CONFIG_OPTION,
    SERVER_GROUPS,
    TLS_CA_OPTION,
    TLS_CERT_OPTION,
    TLS_KEY_OPTION,
    TLS_OPTION,
    USER_OPTION,
    WITHOUT_OPTION,
    deployment_options,
)
from harness.errors import HarnessError, UsageError
from harness.nemesis import catalogue
from harness.plugins.applications.background.launcher import describe, start
from harness.plugins.applications.background.options import spec_from_options
from harness.plugins.applications.background.state_file import StateFile, default_database_name
from harness.plugins.applications.cli.background import NAME_OPTION
from harness.plugins.applications.cli.file_rules import UpRules
from harness.plugins.applications.cli.options import (
    APPLICATION_MUST_PASS_OPTION,
    FAIL_ON_OPTION,
    MAY_LOSE_OPTION,
    MUST_KEEP_OPTION,
)
from harness.printing import Styled, echo, echo_data, echo_json
from harness.spec import APPLICATION
from harness.wording.sentences import describe_fault_action

# These variables may contain secrets, so they are hidden from the terminal and CI logs.
SECRET_VARIABLES = (
    "REDIS_URL",
    "REDIS_PASSWORD",
    "DATABASE_PASSWORD",
    "HARNESS_URL",
    "HARNESS_TOKEN",
)

# Options of `harness run` that a background database also supports.
RUN_OPTIONS = (
    "consistency", "max_recovery_s", "max_p99_s", "require_ok", "require_faults", "env_options",
    "bug", "first_port",
)  # fmt: skip


@click.command(
    name="up",
    cls=CommandWithTestFile,
    rules=UpRules(),
    refused={
        "--application": "`harness up` only starts the database: start your program after "
        '`eval "$(harness up --export)"`, or use `harness run --application`',
        "--dns-ttl": "only a program that the harness starts can see its private host name: use "
        "`harness run --application`",
        "--driver": "`harness up` runs no workload: use `harness run --driver`",
    },
    groups={
        "Common options": "--target --nodes --name --export --reuse",
        "Checks at `harness down`": "--gate --application-must-pass --fail-on --write-concern "
        "--max-loss --may-lose --must-keep --max-unavailable --max-degraded --max-recovery "
        "--max-p99 --consistency --require-ok --require-fault",
        "Faults": "--fault-command",
        **SERVER_GROUPS,
        "Output": "--json --keep-values --results",
    },
    examples={
        "Start Redis with Sentinel": "harness up --target sentinel",
        "Start the reference MemoryDB and set REDIS_URL in this shell": (
            'eval "$(harness up --target memorydb --export)"'
        ),
    },
)
@TEST_FILE_ARGUMENT
@click.option(
    "--target",
    default=None,
    shell_complete=name_completer("harness.targets"),
    metavar="NAME",
    help="Database to start. See `harness list targets`, or pass module:Class.  [default: redis]",
)
@NAME_OPTION
@click.option(
    "--nodes",
    default=None,
    metavar="N|ADDRESSES",
    help="Number of nodes to start, or addresses of running servers. Addresses are "
    "comma-separated host:port pairs.  [default: 3, but 6 for cluster and 2 for postgres]",
)
@ENVIRONMENT_OPTION
@deployment_options(lambda option: option.help)
@FAULT_COMMAND_OPTION
@DISPOSABLE_OPTION
@CONFIG_FILE_OPTION
@SENTINEL_CONFIG_FILE_OPTION
@SERVER_CONFIG_OPTION
@DATABASE_OPTION
@BINARY_OPTION
@click.option(
    "--command",
    "program",
    default=None,
    metavar="'PROGRAM …'",
    help="Command that starts your own server; see `harness run --help`.",
)
@WITHOUT_OPTION
@ANSWERS_AS_OPTION
@USER_OPTION
@PASSWORD_OPTION
@PASSWORD_COMMAND_OPTION
@ACL_FILE_OPTION
@SENTINEL_USER_OPTION
@SENTINEL_PASSWORD_OPTION
@TLS_OPTION
@TLS_CA_OPTION
@TLS_CERT_OPTION
@TLS_KEY_OPTION
@KEY_PREFIX_OPTION
@APPLICATION_MUST_PASS_OPTION
@FAIL_ON_OPTION
@GATE_OPTION
@click.option(
    "--write-concern",
    default=None,
    metavar="CONCERN",
    help="Acknowledgements that your programs require for each write: wait=N (N replicas, using "
    "WAIT) or waitaof=LOCAL,REPLICAS (AOF fsyncs, using WAITAOF).  [default: none]",
)
@click.option(
    "--max-loss",
    "max_loss_s",
    type=Time(),
    help="Tolerate data loss within a window of this length, such as 2s: from the first lost "
    "write until the old primary provably stopped accepting writes or its successor first wrote, "
    "and at least until the last lost write.",
)
@MAY_LOSE_OPTION
@MUST_KEEP_OPTION
@MAX_UNAVAILABLE_OPTION
@MAX_DEGRADED_OPTION
@click.option(
    "--keep-values",
    is_flag=True,
    help="Keep your programs' values in the stored history. By default, long values are replaced "
    "by hashes after the check.",
)
@click.option(
    "--reuse", is_flag=True, help="If the database is already running, just print its addresses."
)
@click.option(
    "--export",
    "form",
    flag_value="export",
    help="Print shell commands that set REDIS_URL or DATABASE_NODES, and related variables.",
)
@click.option("--json", "form", flag_value="json", help="Print only one line of JSON.")
@RESULTS
def command(
    name: str | None,
    reuse: bool,
    fault_commands: tuple[tuple[str, str], ...],
    form: Literal["export", "json"] | None,
    results_dir: Path,
    **params: Any,
) -> int:
    """Start a database in the background and print its addresses.

    The command returns when the database is ready. The Redis commands that your programs send to it
    are recorded. Use `harness fault` to inject faults, and `harness down` to stop the database and
    check the recorded commands. With other protocols, only crashes and recovery are checked.

    FILE is a test file, as for `harness run`.
    """
    state_file = StateFile(default_database_name() if name is None else name)
    try:
        if not (reuse and state_file.is_running):
            try:
                with LiveLine(quiet=form is not None) as line:
                    _start_database(state_file, params, dict(fault_commands), results_dir, line)
            except UsageError:
                if not (reuse and state_file.is_running):  # a concurrent `up` may have started it
                    raise
        status = describe(state_file)
    except HarnessError:
        if form == "export":
            # Make `eval "$(harness up --export)"` fail, so that tests do not run without a
            # database.
            echo_data("false")
        raise
    if form == "json":
        echo_json({"name": state_file.name, **status}, with_login=True)
    elif form == "export":
        for variable, value in status["variables"].items():
            echo_data(f"export {variable}={shlex.quote(value)}", with_login=True)
    else:
        _print_status(state_file.name, status)
    return 0


command.params += [each for each in run_options.params if each.name in RUN_OPTIONS]


def _start_database(
    state_file: StateFile,
    params: Mapping[str, Any],
    fault_commands: Mapping[str, str],
    results_dir: Path,
    line: LiveLine,
) -> None:
    for fault in (*fault_commands, *parse_required_faults(params["require_faults"])):
        catalogue.fault(fault, fault_commands)  # raises `UsageError` if it is unknown or invalid
    # Compare with False by identity: a threshold of 0 equals False, but is set.
    options = {k: v for k, v in params.items() if v is not False and v not in (None, ())}
    spec, password = spec_from_options(
        {**options, "workload": APPLICATION, "fault_commands": fault_commands}
    )
    start(state_file, spec, results_dir, password, line)


def _print_status(name: str, status: Mapping[str, Any]) -> None:
    is_recorded = "REDIS_URL" in status["variables"]
    ready = "accepting writes" if is_recorded else "ready; operations are not recorded"
    echo(Styled(name, bold=True), f"  {status['target']}, {status['version']}, {ready}")
    name_width = max(map(len, status["nodes"]))
    for node, details in status["nodes"].items():
        state = "" if details["state"] == "running" else details["state"]
        echo(
            (
                f"  {node:{name_width}}  {details['address']}  {details['role'] or ''}  {state}"
            ).rstrip()
        )
    password = status["variables"].get("REDIS_PASSWORD")
    for variable, value in status["variables"].items():
        # REDIS_URL is secret only if the database has a password.
        if variable not in SECRET_VARIABLES or (password is None and variable == "REDIS_URL"):
            echo(f"  {variable}={shlex.quote(value)}")
    for fault in status["faults"]:
        echo(
            f"  fault {fault['number']}  {fault['fault']}: "
            f"{describe_fault_action(fault['fault'], fault['did'])}"
        )
    victim = "primary" if any(node["role"] for node in status["nodes"].values()) else "n1"
    echo(f"next  `harness fault kill {victim}`, `harness heal`, `harness down`")

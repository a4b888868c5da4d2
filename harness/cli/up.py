"""`harness up`: keep a database running in the background, for tests in any language."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal

import click

from harness.cli.background import NAME
from harness.cli.completion import registered
from harness.cli.parameters import Command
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
from harness.cli.text import RESULTS, LiveLine
from harness.errors import HarnessError
from harness.history.sentences import did
from harness.nemesis import catalogue
from harness.printing import Styled, echo, echo_data, echo_json
from harness.spec import APPLICATION
from harness.testing.background import describe, start
from harness.testing.kept import Entry, usual_name
from harness.testing.options import spec_of

# Variables that a screen, or the log of a CI job, need not have; the URL may have a password.
SECRET = ("REDIS_URL", "REDIS_PASSWORD", "HARNESS_URL", "HARNESS_TOKEN")


@click.command(
    name="up",
    cls=Command,
    refused={
        "--application": "`harness up` only starts the database: start your program after "
        '`eval "$(harness up --export)"`, or use `harness run --application`',
        "--driver": "`harness up` runs no workload: use `harness run --driver`",
    },
)
@click.option(
    "--target",
    default=None,
    shell_complete=registered("harness.targets"),
    help="What to start, see `harness list`, or module:Class.  [default: redis]",
)
@NAME
@click.option(
    "--nodes",
    default=None,
    help="Number of nodes, or host:port,… of servers that already run.  [default: 3]",
)
@ENVIRONMENT
@place_options(lambda option: option.help)
@FAULT_COMMAND
@OPTION
@BINARY
@click.option(
    "--command",
    "program",
    default=None,
    metavar="'PROGRAM …'",
    help="How to start a server of yours, see `harness run --help`.",
)
@USER
@PASSWORD
@TLS
@TLS_CA
@TLS_CERT
@click.option(
    "--keep-values",
    is_flag=True,
    help="Keep all that programs stored: else the history that is left has digests of long values.",
)
@click.option("--reuse", is_flag=True, help="If it runs already, print its addresses again.")
@click.option(
    "--export",
    "form",
    flag_value="export",
    help='Print lines for a shell, as in eval "$(harness up --export)".',
)
@click.option("--json", "form", flag_value="json", help="Print a line of JSON, and nothing else.")
@RESULTS
def command(
    name: str | None,
    reuse: bool,
    fault_commands: tuple[tuple[str, str], ...],
    form: Literal["export", "json"] | None,
    results_dir: Path,
    **given: Any,
) -> int:
    """Keep a database running in the background, and print its addresses.

    It returns when the database runs. `harness fault` disturbs it, `harness down` ends it.
    """
    entry = Entry(usual_name() if name is None else name)
    try:
        if not (reuse and entry.runs):
            with LiveLine(quiet=form is not None) as line:
                _start(entry, given, dict(fault_commands), results_dir, line)
        told = describe(entry)
    except HarnessError:
        if form == "export":
            echo_data("false")  # else `eval` would succeed, and tests run without a database
        raise
    if form == "json":
        echo_json({"name": entry.name, **told})
    elif form == "export":
        for variable, value in told["variables"].items():
            echo_data(f"export {variable}={shlex.quote(value)}")
    else:
        _print(entry.name, told)
    return 0


def _start(
    entry: Entry,
    given: Mapping[str, Any],
    fault_commands: Mapping[str, str],
    results_dir: Path,
    line: LiveLine,
) -> None:
    for fault in fault_commands:
        catalogue.fault(fault, fault_commands)  # raises `UsageError`
    asked = {name: value for name, value in given.items() if value not in (None, (), False)}
    spec, password = spec_of({**asked, "workload": APPLICATION, "fault_commands": fault_commands})
    start(entry, spec, results_dir, password, line)


def _print(name: str, told: Mapping[str, Any]) -> None:
    echo(Styled(name, bold=True), f"  {told['target']}, {told['version']}, takes writes")
    wide = max(map(len, told["nodes"]))
    for node, its in told["nodes"].items():
        state = "" if its["state"] == "running" else its["state"]
        echo(f"  {node:{wide}}  {its['address']}  {its['role'] or ''}  {state}".rstrip())
    password = told["variables"].get("REDIS_PASSWORD")
    for variable, value in told["variables"].items():
        if variable not in SECRET or (password is None and variable == "REDIS_URL"):
            echo(f"  {variable}={shlex.quote(value)}")
    for fault in told["faults"]:
        echo(f"  fault {fault['number']}  {fault['fault']}: {did(fault['fault'], fault['did'])}")
    echo("next  `harness fault kill primary`, `harness heal`, `harness down`")

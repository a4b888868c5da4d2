"""`harness init`: writes a starter test file or a comparison of settings, and a CI workflow."""

import json
import re
import shlex
import sys
from pathlib import Path
from typing import Final

import click

from harness.cli.file_options import DEFAULT_FILE, command_to_run
from harness.cli.option_sets import option_sets
from harness.cli.output import screen
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.printing import echo

WORKFLOW_PATH: Final = Path(".github/workflows/consistency.yml")
STARTER: Final = f"""\
# A consistency test. Run it with `harness run`, fuzz it with `harness hunt`, or compare
# alternatives with `harness matrix`, each followed by the name of this file.
#
# A key is a flag of `harness run --help` without its dashes, and flags override this file.
# Paths are relative to the current directory. Set a password in HARNESS_PASSWORD, not here.

# The database to test; see `harness list targets`. The bundled memorydb needs no installation.
target = "memorydb"
# To test servers that are already running, set target = "redis" and list their addresses.
# Faults can destroy data, so never list a production server.
# nodes = ["localhost:6379"]
# To test any other database, replace the target with a table [database];
# see docs/guides/my-database.md. `harness doctor` shows where the manual is installed.

# The operations to run and check; see `harness list workloads`.
workload = "register"
{"".join(each.starter for each in option_sets())}
# The faults to inject; see `harness list faults`. Faults in one list overlap in time.
nemesis = ["partition"]

time-limit = "30s"
# seed = 1                  # the default is a random seed
# max-unavailable = "10s"   # fail if writes are unavailable for longer than this
# junit = "harness.xml"

# Tables come last, because every key below a table's header belongs to that table.

# The parameters of a fault in `nemesis`; see `harness list faults partition`.
# [faults.partition]
# kind = "primary"

# The server's configuration, here for target = "redis". Your own servers lose their data if they
# restart with a new appendonly; see docs/guides/my-configuration.md#apply-a-remedy.
# [option]
# appendonly = "yes"

# Keys for only one command.
# [run]
# runs = 3

# [hunt]
# for = "10m"

# [matrix]
# workload = ["register", "set"]
# nemesis = ["kill", "partition,pause"]
"""
WORKFLOW: Final = """\
name: consistency
on: [push, pull_request]
permissions: {{contents: read}}
jobs:
  consistency:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: {{python-version: "{python}"}}
      - run: sudo apt-get update && sudo apt-get install --yes redis-server
      # harness is not on PyPI. Build a wheel on Linux with the Python version above, and commit it:
      # pip wheel --no-deps --wheel-dir wheels PATH_TO_HARNESS
      - run: pip install wheels/consistency_harness-*.whl
      # The step fails if the verdict is invalid or unknown, or if an application does not pass.
      - run: {command}
      - uses: actions/upload-artifact@v7
        if: always()
        with: {{name: harness, path: "results\\n!results/**/latest\\nharness.xml"}}
"""


@click.command(
    name="init",
    cls=Command,
    examples={
        "Write test.toml": "harness init",
        "Also write a GitHub Actions workflow that runs it": "harness init --ci",
        "Compare a configuration with remedies for data loss": "harness init --config redis.conf",
    },
)
@click.argument("file", type=click.Path(path_type=Path), default=DEFAULT_FILE, metavar="[FILE]")
@click.option("--ci", is_flag=True, help=f"Also write the GitHub Actions workflow {WORKFLOW_PATH}.")
@click.option(
    "--config",
    type=click.Path(readable=False),
    metavar="FILE",
    help="Write a test that compares this redis.conf or Compose file with the usual remedies for "
    "data loss, and with MemoryDB. See docs/guides/my-configuration.md.",
)
@click.option(
    "--sentinel-config",
    type=click.Path(readable=False),
    metavar="FILE",
    help="Use this sentinel.conf in the test of --config.",
)
@click.option(
    "--nodes",
    type=click.Choice(["1", "3"]),
    help="With 1, the test of --config has only the scenarios of a single server. A cluster "
    "has this many nodes in each shard.  [default: 3]",
)
def command(
    file: Path,
    ci: bool,
    config: str | None = None,
    sentinel_config: str | None = None,
    nodes: str | None = None,
) -> int:
    """Write a commented test file to start from.

    FILE is test.toml by default. An existing file is never overwritten. With --ci, an existing test
    file is kept, and only the workflow is written.
    """
    if config is None and sentinel_config is not None:
        raise UsageError("--sentinel-config also needs the servers' file: pass --config redis.conf")
    if config is None and nodes is not None:
        raise UsageError("--nodes selects the scenarios for a configuration: pass --config too")
    if nodes == "1" and sentinel_config is not None:
        raise UsageError("a single server has no Sentinels: remove --sentinel-config or --nodes")
    if config is not None and ci:
        raise UsageError(
            "--config compares variants that lose writes by design, so its workflow would always "
            "fail: remove --ci, and see docs/guides/my-configuration.md to test one variant in CI"
        )
    name, test, comparison = "run", STARTER, None
    if config is not None:
        from harness.cli.configuration_test import configuration_test

        comparison = configuration_test(file.parent, config, sentinel_config, int(nodes or 3))
        name, test = "matrix", comparison.text
    argument = f"./{file}" if str(file).startswith("-") else str(file)
    files = {file: test}
    if ci and file.is_file():
        name, files = command_to_run([argument]), {}
    run = shlex.join(["harness", name, argument])
    if ci:
        if "${{" in run:  # GitHub would evaluate it, even in quotes
            raise UsageError(f"{file}: a workflow cannot name this file; choose another name")
        step = f"{run} --junit harness.xml"
        is_plain = re.fullmatch(r"[\w ./-]+", step) is not None
        python = f"{sys.version_info.major}.{sys.version_info.minor}"
        files[WORKFLOW_PATH] = WORKFLOW.format(
            python=python, command=step if is_plain else json.dumps(step)
        )
    for path in files:
        if path.exists():
            raise UsageError(f"{path} already exists: edit it, or remove it to start again")
    for path, text in files.items():
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open("x", encoding="utf-8") as output:
                output.write(text)
        except OSError as e:
            raise UsageError(f"cannot write {path}: {e.strerror}") from e
        echo(f"wrote {path}")
    for warning in comparison.warnings if comparison else ():
        screen.echo_table_note(f"warning: {warning}")
    echo(f"next  {run}")
    if comparison is not None and comparison.can_simulate:
        echo(f"or    {run} --env simulated  # faster, with modelled times")
    return 0

"""The options that select the checks which decide the exit code."""

from pathlib import Path

import click

from harness.cli.parameters import Time
from harness.inputs.quantities import parse_gate

GATE_OPTION = click.option(
    "--gate",
    multiple=True,
    metavar="IDS",
    callback=lambda _context, _option, given: parse_gate(given),
    help="Let these checks, such as linearizable,crashes, replace the defaults. "
    "Your limits still decide the exit code too, and other failures are still shown; see "
    "`harness list checks`.  [default: every required check]",
)
BASELINE_OPTION = click.option(
    "--baseline",
    type=click.Path(path_type=Path),
    default=None,
    help="TOML file of known failures that do not affect the exit code. Each [[known]] table "
    "names a check (claim), and optionally a target, workload and nemesis.",
)
MAX_UNAVAILABLE_OPTION = click.option(
    "--max-unavailable",
    "max_unavailable_s",
    type=Time(),
    help="Fail the run if a write outage lasts longer than this, such as 10s. The run is unknown "
    "if an outage may have lasted longer, or had not ended.",
)
MAX_DEGRADED_OPTION = click.option(
    "--max-degraded",
    "max_degraded_s",
    type=Time(),
    help="After a requested failover, wait until redundancy is restored, and fail the run if a "
    "shard lacks a replica for longer than this, such as 20m; at most 1h.",
)

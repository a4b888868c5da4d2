"""The options that select the checks which decide the exit code."""

from __future__ import annotations

from pathlib import Path

import click

from harness.inputs.quantities import parse_gate

GATE_OPTION = click.option(
    "--gate",
    multiple=True,
    metavar="IDS",
    callback=lambda _context, _option, given: parse_gate(given),
    help="Let only these checks, such as linearizable,crashes, decide the exit code. Other "
    "failures are still shown; see `harness list checks`.  [default: every required check]",
)
BASELINE_OPTION = click.option(
    "--baseline",
    type=click.Path(path_type=Path),
    default=None,
    help="TOML file of known failures that do not affect the exit code. Each [[known]] table "
    "names a check (claim), and optionally a target, workload and nemesis.",
)

"""`harness heal`: end the faults of a database that `harness up` has started."""

from __future__ import annotations

import click

from harness.cli.background import NAME
from harness.cli.parameters import Command
from harness.history.sentences import measured
from harness.printing import echo, echo_json
from harness.testing.launcher import ask
from harness.testing.state_file import find_database


@click.command(
    name="heal",
    cls=Command,
    examples={
        "Heal all faults": "harness heal",
        "Heal only fault number 2": "harness heal 2",
    },
)
@click.argument("number", type=int, required=False)
@NAME
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON per fault.")
def command(number: int | None, name: str | None, as_json: bool) -> int:
    """Heal faults of the background database and print their effects.

    NUMBER is the number that `harness fault` printed. Without it, all active faults are healed. The
    command returns when all nodes are running again.
    """
    healed = ask(
        find_database(name), "DELETE", "/faults" if number is None else f"/faults/{number}"
    )
    for each in healed:
        if as_json:
            echo_json(each)
            continue
        effect = measured(each["effect"]) or "the fault had an effect"
        effect = effect if each["effective"] else "the fault had no effect"
        echo(f"{each['number']}  {each['fault']} healed: {effect}")
    if not healed and not as_json:
        echo("no fault is active")
    return 0

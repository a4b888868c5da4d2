"""`harness fault` and `harness heal`, and the --name option that selects a background database.

`harness up` and `harness down` have their own modules, because they are slower to import.
"""

import click

from harness.cli.completion import name_completer
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.plugins.applications.background.launcher import send_control_request
from harness.plugins.applications.background.state_file import find_database
from harness.printing import echo, echo_json
from harness.wording.sentences import describe_fault_action, describe_fault_effect

NAME_OPTION = click.option(
    "--name",
    default=None,
    metavar="NAME",
    help="Name of the background database.  [default: the name of the current folder]",
)


@click.command(
    name="fault",
    cls=Command,
    examples={
        "Kill the primary": "harness fault kill primary",
        "Delay a replica's network traffic for five seconds": (
            "harness fault slow replica delay_ms=200 --for 5s"
        ),
    },
)
@click.argument(
    "words",
    nargs=-1,
    required=True,
    metavar="FAULT [NODE] [ARGUMENT=VALUE]…",
    shell_complete=name_completer("harness.faults"),
)
@click.option(
    "--for",
    "for_s",
    default=None,
    metavar="TIME",
    help="Heal the fault automatically after this time, such as 5s.",
)
@NAME_OPTION
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON.")
def fault(words: tuple[str, ...], for_s: str | None, name: str | None, as_json: bool) -> int:
    """Inject a fault into the background database.

    The database is the one that `harness up` started. The fault lasts until you run `harness heal`,
    unless you pass --for. NODE is `primary`, `replica` or the name of a node. Arguments that you
    omit are chosen at random. `harness list faults` lists the faults, and `harness list faults
    FAULT` describes the arguments of one.
    """
    positional = [word for word in words if "=" not in word]
    arguments = dict(word.split("=", 1) for word in words if "=" in word)
    if arguments.keys() & {"fault", "for"}:
        raise UsageError(
            "fault= and for= are not fault arguments: pass the fault's name first and its duration "
            "with --for, such as `harness fault pause primary --for 5s`"
        )
    request = {"fault": " ".join(positional), **arguments} | (
        {} if for_s is None else {"for": for_s}
    )
    reply = send_control_request(find_database(name), "POST", "/faults", request)
    if as_json:
        echo_json(reply)
        return 0
    ends = "" if for_s is None else f"; will be healed after {reply['for_s']:g} s"
    echo(
        f"{reply['number']}  {reply['fault']}: "
        f"{describe_fault_action(reply['fault'], reply['did'])}{ends}"
    )
    return 0


@click.command(
    name="heal",
    cls=Command,
    examples={
        "Heal all faults": "harness heal",
        "Heal only fault number 2": "harness heal 2",
    },
)
@click.argument("number", type=int, required=False)
@NAME_OPTION
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON per fault.")
def heal(number: int | None, name: str | None, as_json: bool) -> int:
    """Heal faults of the background database and print their effects.

    NUMBER is the number that `harness fault` printed. Without it, all active faults are healed. The
    command returns when all nodes are running again.
    """
    healed = send_control_request(
        find_database(name), "DELETE", "/faults" if number is None else f"/faults/{number}"
    )
    for each in healed:
        if "warning" in each:
            echo(f"warning: {each['number']}  {each['fault']}: {each['warning']}", err=True)
        if as_json:
            echo_json(each)
            continue
        effect = describe_fault_effect(each["effect"]) or "the fault had an effect"
        effect = effect if each["effective"] else "the fault had no effect"
        echo(f"{each['number']}  {each['fault']} healed: {effect}")
    if not healed and not as_json:
        echo("no fault is active")
    return 0

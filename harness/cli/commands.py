"""The commands by name; each is imported only when it is called."""

from __future__ import annotations

import gc
import importlib
import os
import sys
import traceback
from collections.abc import Mapping

import click

from harness.cli.stdout import Lasting
from harness.errors import HarnessError, Interrupted, Unreachable, UsageError
from harness.inputs import code as users_code
from harness.printing import echo
from harness.verdicts import CRASH, INTERRUPTED, UNREACHABLE, USAGE

# Name -> module of this package, and the first line of its help, equal to that of its docstring.
COMMANDS: Mapping[str, tuple[str, str]] = {
    "run": ("run", "Run a workload against a target while faults happen, and judge the history."),
    "matrix": (
        "matrix",
        "Run all combinations of targets, workloads, faults and seeds, and compare them.",
    ),
    "up": ("up", "Keep a database running in the background, and print its addresses."),
    "fault": (
        "fault",
        "Disturb a database that runs in the background, until `harness heal`.",
    ),
    "heal": (
        "heal",
        "End a fault by the NUMBER that `harness fault` printed, or all, and print their effects.",
    ),
    "down": ("down", "End a database that runs in the background, and judge what was said to it."),
    "compare": ("compare", "Print what differs between two runs, or two folders of runs."),
    "serve": (
        "serve",
        "Show all results in a browser: search, compare, follow a run, download.",
    ),
    "check": (
        "check",
        "Judge histories again and print a line for each FILE.",
    ),
    "report": ("report", "Write the report of a RUN again, from its history."),
    "replay": ("replay", "Repeat a simulated RUN and print the first difference, if there is one."),
    "shrink": (
        "shrink",
        "Leave out all that a simulated RUN does not need to be invalid.",
    ),
    "hunt": (
        "hunt",
        "Hunt violations of a target, with all that you do not fix drawn, and group them.",
    ),
    "selftest": (
        "selftest",
        "Hunt the deliberate bugs of a target, and print which were found.",
    ),
    "export": (
        "export",
        "Print a history as Jepsen, Knossos, Elle and elle-cli read it, or as a table.",
    ),
    "list": ("list_", "List targets, environments, workloads, faults, models, isolation levels."),
    "doctor": ("doctor", "Show which servers and tools this machine has."),
    "bench": ("bench", "Compare the reference MemoryDB with Redis, Valkey and the MemoryDB paper."),
    "demo": ("demo", "Run the lost-read example on a real redis-server and on the reference."),
}


class Commands(click.Group):
    """A group that imports a command to call it, but not to list it."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        # Imports create many objects and no garbage, so collections would only delay the start.
        collects = gc.isenabled()
        gc.disable()
        try:
            module = importlib.import_module(f"harness.cli.{COMMANDS[cmd_name][0]}")
        finally:
            if collects:
                gc.enable()
        command: click.Command = module.command
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        unknown = args and args[0] not in COMMANDS and not args[0].startswith("-")
        if unknown and not ctx.resilient_parsing:  # shell completion must print no errors
            from harness.registry import meant

            ctx.fail(f"no such command {args[0]!r}{meant(args[0], COMMANDS)}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl([(name, text) for name, (_, text) in COMMANDS.items()])


@click.group(
    cls=Commands,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(package_name="consistency-harness", prog_name="harness")
def cli() -> None:
    """Test the consistency guarantees of Redis-like databases under faults.

    Exit codes: 0 valid, 1 invalid, 2 unknown, 130 interrupted, 253 system not reached or not
    started, 254 wrong usage, 255 harness failed.
    """
    if os.environ.get("NO_COLOR"):  # https://no-color.org
        click.get_current_context().color = False


def run_command(args: list[str]) -> int:
    """Run a command line and return its exit code."""
    printed = sys.stdout
    sys.stdout = Lasting(printed)
    try:
        code = cli.main(args=args, prog_name="harness", standalone_mode=False)
        return code if isinstance(code, int) else 0
    except click.exceptions.NoArgsIsHelpError as e:
        for line in e.format_message().splitlines():
            echo(line)
        return 0
    except click.UsageError as e:
        where = f" (see `{e.ctx.command_path} --help`)" if e.ctx is not None else ""
        return _failed(USAGE, " ".join(e.format_message().split()) + where)
    except UsageError as e:
        return _failed(USAGE, str(e))
    except Interrupted as e:
        return _failed(INTERRUPTED, str(e))
    except (click.Abort, KeyboardInterrupt):
        return _failed(INTERRUPTED, "interrupted")
    except Unreachable as e:
        return _failed(UNREACHABLE, str(e))
    except HarnessError as e:
        return _failed(CRASH, str(e))
    except SystemExit as e:  # click exits after shell completion, and after a broken pipe
        if os.environ.get("_HARNESS_COMPLETE") and isinstance(e.code, int):
            return e.code
        return _failed(CRASH, "nobody reads what it writes")
    except Exception as e:
        if (theirs := users_code.place(e)) is not None:
            return _failed(USAGE, theirs)
        traceback.print_exc()
        what = users_code.said(e)
        return _failed(CRASH, f"this is a bug in the harness itself; please report it: {what}")
    finally:
        sys.stdout = printed


def _failed(code: int, message: str) -> int:
    echo(f"harness: {message}", err=True)
    return code

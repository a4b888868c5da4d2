"""The top-level `harness` command, which imports each subcommand only when it is called."""

import importlib
import itertools
import os
import sys
from collections.abc import Callable, Mapping
from importlib.util import find_spec
from typing import Any

import click

from harness.cli.help import GroupedHelp, Row
from harness.cli.output.screen import PipeSafeStream, echo_prose
from harness.errors import HarnessError, Interrupted, hide_url_passwords
from harness.inputs import user_errors as users_code
from harness.inputs.known_secrets import learn_environment
from harness.inputs.stored_secrets import SecretHider
from harness.inputs.unknown_names import nearest_names
from harness.manual import with_installed_pages
from harness.printing import echo
from harness.verdicts import CRASH, INTERRUPTED, USAGE

# By command name: (`module[:function]` in this package, the first line of the command's docstring).
# The line is repeated here so that the help needs no imports. A command without a module comes from
# a plug-in: see the entry points of `harness.commands`.
COMMANDS: Mapping[str, tuple[str | None, str]] = {
    "run": ("run", "Run a workload under faults and check the history for violations."),
    "init": ("init", "Write a commented test file to start from."),
    "demo": (None, "Show a lost write on Redis, and how MemoryDB prevents it."),
    "hunt": ("hunt", "Fuzz a target with random workloads, faults and settings."),
    "check": ("check", "Check recorded histories, including those of other tools."),
    "list": ("list_", "List the available targets, workloads, faults, models and checks."),
    "doctor": ("doctor", "Show which servers and tools are available on this machine."),
    "help": ("help_command", "Show the full help of the harness or of a command."),
    "matrix": ("matrix", "Run every combination of targets, workloads, faults and seeds."),
    "up": (None, "Start a database in the background and print its addresses."),
    "fault": (None, "Inject a fault into the background database."),
    "heal": (None, "Heal faults of the background database and print their effects."),
    "down": (None, "Stop the background database and check the recorded commands."),
    "shrink": ("shrink", "Minimize a failing run."),
    "replay": ("replay", "Repeat a simulated run and verify that it is identical."),
    "report": ("report", "Regenerate the HTML report of a run from its history."),
    "compare": ("compare", "Compare the results of two runs or two folders of runs."),
    "serve": ("serve", "Browse, search and compare results in a web browser."),
    "export": ("export", "Export a history in Jepsen's EDN or JSON format, or as CSV."),
    "selftest": ("selftest", "Verify that fuzzing finds the deliberate bugs of a target."),
    "bench": (None, "Benchmark the reference MemoryDB against Redis and Valkey."),
}
# The command groups in `harness --help`. `harness -h` describes only the first group's commands.
GROUPS: Mapping[str, str] = {
    "Common commands": "run init demo hunt check list doctor help",
    "Background database": "up fault heal down",
    "Results": "shrink replay report compare serve export",
    "Batches and benchmarks": "matrix selftest bench",
}
# The package without which a command does not exist. The entry points would show that too, but
# reading them would slow down the help.
PACKAGES: Mapping[str, str] = dict.fromkeys(
    GROUPS["Background database"].split(), "harness.plugins.applications"
)
# The options whose value may be a URL with a password.
URL_OPTIONS = ("--nodes", "--scheduler", "--password", "--sentinel-password")


def _refuse_misplaced_urls(args: list[str]) -> None:
    for flag, value in itertools.pairwise(["", *args]):
        if value.startswith("--"):
            flag, _, value = value.partition("=")
        if "://" in value and flag not in URL_OPTIONS:
            from harness.inputs.addresses import refuse_misplaced_url  # not needed for the help

            is_flag = flag.startswith("--") and flag != "--" and "=" not in flag
            refuse_misplaced_url(f"the argument after {flag}" if is_flag else "an argument", value)


def _exists(name: str) -> bool:
    return name in COMMANDS and (name not in PACKAGES or find_spec(PACKAGES[name]) is not None)


def _import_command(name: str) -> Any:
    module = COMMANDS[name][0]
    if module is not None:
        module, _, attribute = module.partition(":")
        return getattr(importlib.import_module(f"harness.cli.{module}"), attribute or "command")
    from harness.registry import load  # slow to import, and not needed for the help

    return load("harness.commands", name)


class LazyCommandGroup(GroupedHelp, click.Group):
    """A click group that imports a command when it is called, but not when it is listed in help."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(filter(_exists, COMMANDS))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        command: click.Command | None = _import_command(cmd_name) if _exists(cmd_name) else None
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        unknown = args and not _exists(args[0]) and not args[0].startswith("-")
        if unknown and not ctx.resilient_parsing:  # shell completion must print no errors
            near = nearest_names(args[0], self.list_commands(ctx), "command")
            hint = f" (did you mean {near[0]!r}?)" if near else ""
            ctx.fail(f"no such command {args[0]!r}{hint}")
        return super().resolve_command(ctx, args)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, args if args or ctx.resilient_parsing else ["-h"])

    def sections(self, ctx: click.Context, *, short: bool) -> dict[str, list[Row]]:
        commands = {
            title: rows
            for title, names in GROUPS.items()
            if (rows := [(name, COMMANDS[name][1]) for name in names.split() if _exists(name)])
        }
        if not short:
            return commands | super().sections(ctx, short=False)
        common, *others = commands
        rows = [(title, ", ".join(name for name, _ in commands[title])) for title in others]
        # `help` shares a row with its option, so that the summary fits on one screen.
        rows.append(("--help or help", "Describe all commands and the exit codes."))
        return {common: [row for row in commands[common] if row[0] != "help"], "More": rows}


@click.group(
    cls=LazyCommandGroup,
    context_settings={"max_content_width": 100},
    examples={
        "Watch Redis lose a value that a client has read": "harness demo",
        "Test the reference MemoryDB under network partitions": (
            "harness run --target memorydb --nemesis partition"
        ),
        "Show the common options of a command": "harness run -h",
    },
)
@click.version_option(package_name="consistency-harness", prog_name="harness")
def cli() -> None:
    """Test the consistency guarantees of Redis-like databases under faults.

    Exit codes: 0 valid (no violation found), 1 invalid (a violation was found), 2 unknown (the run
    was inconclusive), 130 interrupted, 253 the database could not be reached or did not become
    ready, 254 usage error (including a server that exits at startup, usually because it rejects an
    option), 255 the harness itself failed.
    """
    context = click.get_current_context()
    if os.environ.get("NO_COLOR"):  # https://no-color.org
        context.color = False
    if context.obj is not None:  # `after_imports` of `run_command`
        context.obj()


def run_command(args: list[str], *, after_imports: Callable[[], None] | None = None) -> int:
    """Run a command line and return its exit code.

    Args:
        after_imports: Called after the command's module is imported, and before the command runs.
    """
    streams = sys.stdout, sys.stderr
    sys.stdout = PipeSafeStream(sys.stdout)
    sys.stderr = PipeSafeStream(sys.stderr, has_result=False)
    try:
        _learn_secrets(args)
        _refuse_misplaced_urls(args)
        code = cli.main(args=args, prog_name="harness", standalone_mode=False, obj=after_imports)
        return code if isinstance(code, int) else 0
    except click.UsageError as e:
        where = f" (see `{e.ctx.command_path} --help`)" if e.ctx is not None else ""
        return _report_error(USAGE, " ".join(e.format_message().split()) + where)
    except Interrupted as e:
        return _report_error(INTERRUPTED, str(e))
    except click.Abort, KeyboardInterrupt:
        return _report_error(INTERRUPTED, "interrupted")
    except HarnessError as e:
        return _report_error(users_code.exit_code_of(e), str(e))
    except SystemExit as e:  # click exits after shell completion, and after a broken pipe
        if os.environ.get("_HARNESS_COMPLETE") and isinstance(e.code, int):
            return e.code
        return _report_error(CRASH, "cannot write the output: broken pipe")
    except Exception as e:
        if (user_code_error := users_code.locate_user_error(e)) is not None:
            return _report_error(USAGE, user_code_error)
        import traceback

        for line in traceback.format_exc().splitlines():
            echo(line, err=True)
        what = users_code.describe_exception(e)
        return _report_error(
            CRASH, f"this is a bug in the harness itself; please report it: {what}"
        )
    finally:
        sys.stdout, sys.stderr = streams


def _learn_secrets(args: list[str]) -> None:
    """An error may quote an argument before it has reached a spec, which would know its secrets."""
    learn_environment()
    hider = SecretHider()
    hider.hide(args)
    hider.arguments(args)


def _report_error(code: int, message: str) -> int:
    message = hide_url_passwords(message)  # before wrapping can split a URL
    # An interruption message ends with the command to resume. It is not wrapped, so that the
    # command can be copied.
    (echo if code == INTERRUPTED else echo_prose)(
        f"harness: {with_installed_pages(message)}", err=True
    )
    return code

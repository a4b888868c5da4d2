"""Builds the command that repeats a run from the test file and the options that the user typed."""

from typing import Any, Final

import click

from harness.cli.file_options import TYPED_ARGUMENTS, WHOLE_MATRIX_OPTIONS
from harness.cli.parameters import Command
from harness.inputs.known_secrets import conceal
from harness.inputs.stored_secrets import SecretHider
from harness.printing import command_line
from harness.spec import Spec

# These options concern the command rather than the run, and a repetition needs new consent.
# A baseline and --allow-unknown decide the exit code, so they are repeated.
NOT_REPEATED: Final = WHOLE_MATRIX_OPTIONS - {"baseline", "allow_unknown"} | {
    "trace",
    "disposable",
    "password",
    "sentinel_password",
}
SERIES_OPTIONS: Final = ("test_count", "until_invalid", "repeat")


def typed_command(ctx: click.Context, spec: Spec) -> str:
    """Return a command such as `harness run kv.toml --nemesis power --seed 3`.

    The seed determines everything that the run chose at random. The result is empty if an argument
    may hold a secret. The run's stored command, which has placeholders, must then be shown instead.
    """
    command = ctx.command
    if not isinstance(command, Command) or TYPED_ARGUMENTS not in ctx.meta:
        return ""
    values, typed = command.typed_options(ctx, ctx.meta[TYPED_ARGUMENTS])
    options = {each.name: each for each in command.params if isinstance(each, click.Option)}
    file = values.get("test_file")
    words = [file] if isinstance(file, str) else []
    for name, value in typed.items():
        if name == "nodes" and spec.addresses is not None:  # a URL may include the login
            words += ["--nodes", str(spec.addresses)]
            words += ["--user", spec.username] if spec.username and "username" not in typed else []
            words += ["--tls"] if spec.tls and "tls" not in typed else []
        elif name not in NOT_REPEATED:
            words += _arguments(options[name], value)
    if _may_hold_secret(words, spec):
        return ""
    words += ["--seed", str(spec.seed)]
    if isinstance(file, str) and any(ctx.params[name] for name in SERIES_OPTIONS):
        words += ["--runs", "1"]  # the file may ask for a series of runs
    return command_line(["harness", "run", *words])


def _arguments(option: click.Option, value: Any) -> list[str]:
    flag = next(each for each in option.opts if each.startswith("--"))
    if option.is_flag:
        return [flag]
    occurrences = value if option.multiple else [value]
    return [
        word for each in occurrences for word in (flag, *(each if option.nargs > 1 else [each]))
    ]


def _may_hold_secret(words: list[str], spec: Spec) -> bool:
    hider = SecretHider()
    if spec.without_secrets(hider) != spec:
        return True
    return any(hider.hide(word) != word or conceal(word) != word for word in words)

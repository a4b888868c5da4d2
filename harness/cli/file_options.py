"""Test files: TOML files that hold the options of `harness run`, `hunt` and `matrix`.

A key is a flag without its dashes. The file is translated into command-line arguments instead of
into a specification, so both forms share their parsing, defaults and error messages, and a new flag
needs no code here.

    target = "redis"
    nemesis = ["slow", "kill"]      --target=redis
    [option]                        --nemesis=slow:delay_ms=50,kill
    appendonly = "yes"              --option=appendonly=yes
    [faults.slow]
    delay_ms = 50
"""

from __future__ import annotations

import importlib
import itertools
import json
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from harness.cli.file_faults import (
    FAULTS,
    fault_command_text,
    read_fault_parameters,
)
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.inputs.description_file import TABLE as DATABASE
from harness.inputs.description_file import driver_of
from harness.inputs.fault_parameters import parse_nemesis
from harness.inputs.option_values import entry_text, nemesis_text
from harness.inputs.toml_file import KeyPath, TomlFile
from harness.printing import echo
from harness.registry import did_you_mean, names
from harness.spec import ALL

COMMANDS: Final = ("run", "hunt", "matrix")  # each can have a table with keys for it alone
DEFAULT_FILE: Final = "test.toml"
MATRIX_AXES: Final = ("target", "workload", "nemesis")
NOT_IN_FILES: Final = ("resume", "file")
# Keys that no server has as a setting. Others do overlap, such as `timeout` and `port`.
OFTEN_MISPLACED: Final = (
    *MATRIX_AXES, "time-limit", "seed", "runs", "junit", "nodes", "expect", "env", "rate",
    "concurrency", "application", "max-unavailable", "max-loss", "max-recovery", "max-p99",
    "require-ok", "write-concern", "application-must-pass", "fail-on", "may-lose", "must-keep",
    "gate",
)  # fmt: skip
APPLICATION_FLAGS: Final = (
    "--application",
    "--application-service",
    "--application-variable",
    "--dns-ttl",
    "--may-lose",
    "--must-keep",
)
# For an option on the command line, by parameter name: the settings of a file that it replaces.
REPLACES: Final = {
    "application": ("--workload", "--driver"),
    "application_services": ("--workload", "--driver"),
    "workload": APPLICATION_FLAGS,
    "workloads": APPLICATION_FLAGS,
    "driver": APPLICATION_FLAGS,
    "target": ("--database",),
    "targets": ("--database",),
    "database": ("--target", "--command"),
    "repeat_s": ("--time-limit",),
    "plan": ("--nemesis",),
    "nemesis": ("--plan",),
    "nemeses": ("--plan",),
}
# A placeholder such as `{password}` or `$PASSWORD` is not a password.
PASSWORD_KEY: Final = re.compile(
    r"(password|requirepass|(?<!must)-pass|(master|primary)auth)$", re.IGNORECASE
)
PASSWORD_IN_TEXT: Final = re.compile(
    r"://[^/@\s]*:[^@\s{$][^@\s/]*@|[?&]password=[^{$]|^--(sentinel-)?password\b"
    r"|^(redis|valkey)s?://([^:{$]+|[^:]*:[^@{$].*)@"
)
PASSWORD_ADVICE: Final = (
    "a test file must not contain a password: set the environment variable HARNESS_PASSWORD "
    "(for Sentinels, HARNESS_SENTINEL_PASSWORD)"
)

TEST_FILE_ARGUMENT = click.argument(
    "test_file", required=False, expose_value=False, type=click.Path(), metavar="[FILE]"
)


class Setting(NamedTuple):
    """A key of a test file.

    Attributes:
        path: The key, after the name of its table if it is in one.
        flag: The flag that the key stands for.
    """

    path: KeyPath
    flag: str
    value: Any


class CommandWithTestFile(Command):
    """A command whose first argument is an optional test file. Flags override the file."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:
            return super().parse_args(ctx, args)
        values, typed = self.typed_options(ctx, args)
        # `harness matrix` has one list of arguments: the file, then the run options after `--`.
        positional = values.get("options" if self.name == "matrix" else "test_file")
        arguments = [positional] if isinstance(positional, str) else positional
        first, *others = arguments if isinstance(arguments, list | tuple) and arguments else ["-"]
        if first.startswith("-") or "help" in typed or "h" in typed:
            # A matrix parses each of its runs with `run`, after it has read the test file itself.
            is_nested = ctx.parent is not None and ctx.parent.invoked_subcommand != ctx.info_name
            is_ignored = not is_nested and "resume" not in typed and _ignores_default_file(args)
            remaining = super().parse_args(ctx, args)
            if is_ignored:
                advice = f"to use it, run `harness {self.name} {DEFAULT_FILE}`"
                echo(f"harness: ignoring {DEFAULT_FILE} in this directory; {advice}", err=True)
            return remaining
        if "resume" in typed:
            raise UsageError(f"--resume reuses the original options: remove {first}")
        if not os.path.isfile(first):
            _refuse_name_as_file(first, typed, _options_of(str(self.name)))
        file = TomlFile(Path(first))
        _refuse_passwords(file, (), file.content)
        if self.name == "matrix" and isinstance(file.content.get("matrix"), list):
            return super().parse_args(ctx, ["--file", first, *args])
        return super().parse_args(ctx, _Translator(file, ctx).translate(args, typed, others))


def _ignores_default_file(args: list[str]) -> bool:
    """Return whether the directory has a test file that no option, such as --database, names."""
    paths = {os.path.abspath(argument.rpartition("=")[2]) for argument in args}
    return os.path.isfile(DEFAULT_FILE) and os.path.abspath(DEFAULT_FILE) not in paths


def _refuse_name_as_file(name: str, typed: Mapping[str, Any], flags: Mapping[str, Any]) -> None:
    """Raise `UsageError` if the supposed test file is a value whose flag or comma was omitted."""
    groups = {"--target": "targets", "--workload": "workloads", "--nemesis": "faults"}
    for flag, group in (groups | {"--env": "environments"}).items():
        if flag in flags and re.split("[,:]", name)[0] in names(f"harness.{group}"):
            earlier = _typed_faults(typed)[-1:] if flag == "--nemesis" else []
            value = ",".join([*(each.rstrip(",") for each in earlier), name])
            raise UsageError(f"{name} is not a test file; did you mean `{flag} {value}`?")


class _Translator:
    """Translates a test file into the arguments of one command. Methods raise `UsageError`."""

    def __init__(self, file: TomlFile, ctx: click.Context) -> None:
        self._file, self._ctx = file, ctx
        self._name = str(ctx.command.name)
        self._parameters = read_fault_parameters(file)

    def translate(
        self, args: list[str], typed: Mapping[str, Any], run_args: list[str]
    ) -> list[str]:
        """Return the command line with the file's options added.

        Args:
            typed: The values of the options in `args`, by parameter name.
            run_args: The options of `harness run` that follow `--` in the `args` of a matrix.
        """
        run = _load_command("run")
        typed = {**run.typed_options(click.Context(run), run_args)[1], **typed}
        settings = self._read_settings()
        self._drop_overridden(settings, typed)
        if self._name != "up":  # there, `harness fault` selects the faults later
            self._select_faults(settings, typed)
        own: list[str] = []
        for_runs: list[str] = []
        for setting in settings.values():
            if option := _options_of(self._name).get(setting.flag):
                own += self._arguments(setting, option, typed)
            elif self._name == "matrix" and _applies_to_each_run(setting.flag):
                for_runs += self._arguments(setting, _options_of("run")[setting.flag], typed)
            else:
                self._report_ignored(setting.path, f"`harness {self._name}` has no such option")
        for previous, argument in itertools.pairwise(["", *args]):
            flag, equals, value = argument.partition("=")
            if previous == "--nemesis":
                argument = nemesis_text([argument], self._parameters)
            elif flag == "--nemesis" and equals:
                argument = f"{flag}={nemesis_text([value], self._parameters)}"
            own.append(argument)
        return [*own, *(["--"] if for_runs and "--" not in args else []), *for_runs]

    def _read_settings(self) -> dict[str, Setting]:
        """Return the top-level keys by flag, overridden by those in the command's own table."""
        content = self._file.content
        shared = {k: v for k, v in content.items() if k not in (*COMMANDS, FAULTS)}
        if isinstance(shared.get(DATABASE), dict):
            shared[DATABASE] = str(self._file.path)  # --database reads the table from this file
        if driver := driver_of(self._file):
            shared["driver"] = driver
        if self._name == "up" and DATABASE in shared:
            shared.pop("driver", None)  # the description includes it, for its own steps
        settings = self._read_table((), shared, (self._name, *COMMANDS))
        for name in COMMANDS:
            table = content.get(name, {})
            if name == "matrix" and isinstance(table, list):
                raise self._file.error((name,), "[[matrix]] tables are only for `harness matrix`")
            if not isinstance(table, dict):
                raise self._file.error((name,), f"{name} must be a table: write [{name}]")
            found = self._read_table((name,), table, (name, "run") if name == "matrix" else (name,))
            for flag, setting in found.items() if name == self._name else ():
                inherited = settings[flag].value if flag in settings else None
                if isinstance(inherited, dict) and isinstance(setting.value, dict):
                    setting = setting._replace(value=inherited | setting.value)
                settings[flag] = setting
        return settings

    def _read_table(
        self, prefix: KeyPath, table: Mapping[str, Any], commands: tuple[str, ...]
    ) -> dict[str, Setting]:
        """Return the keys of a table by flag. Each must be an option of one of the `commands`."""
        settings: dict[str, Setting] = {}
        for key, value in table.items():
            path, typed_flag = (*prefix, key), "--" + key.replace("_", "-")
            found = (_options_of(name).get(typed_flag) for name in commands)
            option = next(filter(None, found), None)
            if option is None:
                guesses = (_load_command(name).suggest_flag(typed_flag) for name in commands)
                guess = next(filter(None, guesses), "").removeprefix("--")
                hint = did_you_mean(key, (*COMMANDS, FAULTS)) if isinstance(value, dict) else ""
                hint = hint or (guess and f" (did you mean {guess!r}?)")
                if repr(key) in hint:
                    hint = " in this table" if prefix else ""
                advice = f"the keys are the flags of `harness {commands[0]} --help`"
                raise self._file.error(path, f"unknown key {key!r}{hint}; {advice}")
            flag = next(each for each in option.opts if each.startswith("--"))
            if flag.removeprefix("--") in NOT_IN_FILES:
                raise self._file.error(path, f"pass {flag} on the command line, not in a test file")
            if flag in settings:
                raise self._file.error(path, f"{key} repeats {settings[flag].path[-1]}: remove one")
            settings[flag] = Setting(path, flag, value)
        return settings

    def _drop_overridden(self, settings: dict[str, Setting], typed: Mapping[str, Any]) -> None:
        """Remove the settings that contradict an option on the command line, in place."""
        for name in typed.keys() & REPLACES.keys():
            for flag in REPLACES[name]:
                # `all` does not contradict a plan: it randomizes the simulator's configuration.
                nemesis = _typed_faults(typed) or getattr(settings.get("--nemesis"), "value", None)
                if flag not in ("--nemesis", "--plan") or nemesis not in (ALL, [ALL]):
                    settings.pop(flag, None)
        has_application = "application" in typed or "--application" in settings
        has_application |= "application_services" in typed or "--application-service" in settings
        if "--for" in settings and self._name != "hunt" and not has_application:
            self._report_ignored(settings.pop("--for").path, "there is no application to repeat")
        has_client = has_application or "driver" in typed or "--driver" in settings
        if not has_client and self._name != "up":
            # Without an application, none can fail. The key is not reported as ignored, because
            # `harness init` sets it for an application that the user adds later.
            settings.pop("--application-must-pass", None)
            settings.pop("--fail-on", None)

    def _select_faults(self, settings: dict[str, Setting], typed: Mapping[str, Any]) -> None:
        """Add the faults' parameters to --nemesis, and drop unselected custom faults, in place."""
        has_plan = "plan" in typed or "--plan" in settings
        if self._parameters and not has_plan:
            settings.setdefault("--nemesis", Setting((FAULTS,), "--nemesis", [*self._parameters]))
        alternatives = []
        if "--nemesis" in settings:
            path, flag, value = settings["--nemesis"]
            texts = self._texts(path, value)
            is_axis = path == ("matrix", "nemesis")
            try:
                for faults in [[text] for text in texts] if is_axis else [texts]:
                    alternatives.append(nemesis_text(faults, self._parameters))
            except UsageError as e:
                raise self._file.error(path, str(e)) from e
            settings[flag] = Setting(path, flag, alternatives)
        texts = _typed_faults(typed) or alternatives
        selected = [name for text in texts for name in parse_nemesis(text)[0].split(",")]
        for name in self._parameters:
            if name not in selected:
                self._report_ignored((FAULTS, name), "nemesis does not select this fault")
        custom = settings.get("--fault-command")
        if custom is not None and isinstance(custom.value, dict) and not has_plan:
            for name, table in custom.value.items():
                fault_command_text(self._file, (*custom.path, name), table)  # reports mistakes
                if name not in selected:
                    self._report_ignored((*custom.path, name), "nemesis does not select this fault")
            used = {name: table for name, table in custom.value.items() if name in selected}
            settings[custom.flag] = custom._replace(value=used)

    def _report_ignored(self, path: KeyPath, why: str) -> None:
        echo(f"harness: {self._file.locate(path)}: ignoring {path[-1]}, because {why}", err=True)

    def _arguments(
        self, setting: Setting, option: click.Option, typed: Mapping[str, Any]
    ) -> list[str]:
        """Return the arguments for one key, without those that the command line overrides."""
        path, flag, value = setting
        overriding = typed.get(str(option.name))
        if isinstance(value, dict):
            if not _takes_names(option):
                raise self._file.error(path, f"{path[-1]} takes a value, not a table")
            names = [v.partition("=")[0] if isinstance(v, str) else v[0] for v in overriding or ()]
            entries = self._table_arguments(setting, option)
            return [argument for name, each in entries if name not in names for argument in each]
        if option.is_flag:
            if not isinstance(value, bool):
                raise self._file.error(path, f"{path[-1]} must be true or false, without quotes")
            return [flag] if value and overriding is None else []
        if _takes_names(option):
            raise self._file.error(path, f"{path[-1]} must be a table: write [{'.'.join(path)}]")
        texts = self._texts(path, value)
        is_axis = flag.removeprefix("--") in MATRIX_AXES
        if not texts:
            raise self._file.error(path, f"{path[-1]} is empty: give it a value, or remove it")
        if len(texts) != 1 and (not option.multiple or (is_axis and self._name != "matrix")):
            advice = "; list alternatives in the table [matrix]" if is_axis else ""
            raise self._file.error(path, f"{path[-1]} takes one value{advice}")
        for text in texts:
            try:
                option.type.convert(text, option, self._ctx)
            except (UsageError, click.BadParameter) as e:
                message = (
                    str(e).removeprefix("--") if isinstance(e, UsageError) else f"{path[-1]}: {e}"
                )
                raise self._file.error(path, message) from e
        return [f"{flag}={text}" for text in texts] if overriding is None else []

    def _table_arguments(
        self, setting: Setting, option: click.Option
    ) -> Iterator[tuple[str, list[str]]]:
        """Yield each name in the table of a `NAME=VALUE` option, with its arguments."""
        for name, value in setting.value.items():
            path = (*setting.path, name)
            if setting.flag == "--option" and name in OFTEN_MISPLACED:
                # TOML has no way to end a table, so a key that is appended to a file lands in one.
                header = ".".join(setting.path)
                advice = f"{name} is below the header [{header}]: move it above the first table"
                raise self._file.error(path, advice)
            if option.nargs == 2:
                yield name, [setting.flag, name, fault_command_text(self._file, path, value)]
            else:
                try:
                    text = entry_text(setting.flag, name, value)
                except UsageError as e:
                    raise self._file.error(path, str(e)) from e
                yield name, [f"{setting.flag}={name}={text}"]

    def _texts(self, path: KeyPath, value: Any) -> list[str]:
        """Return a string, a number or a list of them as command-line text."""
        items = value if isinstance(value, list) else [value]
        for item in items:
            if isinstance(item, bool) or not isinstance(item, str | int | float):
                found = json.dumps(item, default=str)
                raise self._file.error(path, f"{path[-1]} takes a string or a number, not {found}")
        return [str(item) for item in items]


def _refuse_passwords(file: TomlFile, path: KeyPath, value: Any) -> None:
    """Raise `UsageError` for a password, because test files are committed and shared."""
    if isinstance(value, dict):
        for key, item in value.items():
            _refuse_passwords(file, (*path, key), item)
    elif isinstance(value, list):
        for item in value:
            _refuse_passwords(file, path, item)
    elif PASSWORD_IN_TEXT.search(str(value)) or (
        PASSWORD_KEY.search(path[-1]) and not str(value).startswith("{")
    ):
        raise file.error(path, PASSWORD_ADVICE)


def _typed_faults(typed: Mapping[str, Any]) -> list[str]:
    """Return the values of --nemesis on the command line of a run, a hunt or a matrix."""
    return list(typed.get("nemesis") or typed.get("nemeses") or ())


def _takes_names(option: click.Option) -> bool:
    return (option.metavar or "").startswith(("NAME=", "NAME "))


def _applies_to_each_run(flag: str) -> bool:
    """Return whether a matrix passes an option of `harness run` on to its runs."""
    option = _options_of("run").get(flag)
    return option is not None and flag in _load_command("matrix").refused


def _options_of(command: str) -> dict[str, click.Option]:
    """Return a command's options by flag."""
    options = (each for each in _load_command(command).params if isinstance(each, click.Option))
    return {flag: option for option in options for flag in option.opts}


def _load_command(name: str) -> Command:
    """Load a command by name. The commands import this module, so it cannot import them."""
    command: Command = importlib.import_module(f"harness.cli.{name}").command
    return command

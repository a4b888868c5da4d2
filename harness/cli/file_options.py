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
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.inputs.fault_parameters import format_nemesis, parameter_text, parse_nemesis
from harness.inputs.toml_file import KeyPath, TomlFile
from harness.nemesis.user_command import parse_command
from harness.printing import echo
from harness.registry import did_you_mean

COMMANDS: Final = ("run", "hunt", "matrix")  # each can have a table with keys for it alone
FAULTS: Final = "faults"  # the table that holds the parameters of each fault
MATRIX_AXES: Final = ("target", "workload", "nemesis")
NOT_IN_FILES: Final = ("resume", "file")
# Keys that no server has as a setting. Others do overlap, such as `timeout` and `port`.
OFTEN_MISPLACED: Final = (*MATRIX_AXES, "time-limit", "seed", "runs", "junit", "nodes", "expect")
PASSWORD_KEYS: Final = ("password", "requirepass", "masterauth", "primaryauth")
PASSWORD_IN_URL: Final = re.compile(r"://[^/@\s]*:[^@\s]+@|[?&]password=")
PASSWORD_ADVICE: Final = (
    "a test file must not contain a password: set the environment variable HARNESS_PASSWORD"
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
        first, *others = (
            positional if positional and isinstance(positional, tuple) else [positional]
        )
        if not isinstance(first, str) or first.startswith("-") or "help" in typed or "h" in typed:
            return super().parse_args(ctx, args)
        if "resume" in typed:
            raise UsageError(f"--resume reuses the original options: remove {first}")
        file = TomlFile(Path(first))
        if self.name == "matrix" and isinstance(file.content.get("matrix"), list):
            return super().parse_args(ctx, ["--file", first, *args])
        own, for_runs = _Translator(file, self, ctx).arguments(typed, others)
        args = _add_fault_parameters(args, file.content.get(FAULTS, {}))
        separator = ["--"] if for_runs and "--" not in args else []
        return super().parse_args(ctx, [*own, *args, *separator, *for_runs])


class _Translator:
    """Translates a test file into the arguments of one command. Methods raise `UsageError`."""

    def __init__(self, file: TomlFile, command: Command, ctx: click.Context) -> None:
        self._file, self._command, self._ctx = file, command, ctx
        self._name = str(command.name)

    def arguments(
        self, typed: Mapping[str, Any], run_args: list[str]
    ) -> tuple[list[str], list[str]]:
        """Return the command's arguments, and the run options that a matrix takes after `--`.

        Args:
            typed: The values of the options on the command line, by parameter name.
            run_args: The run options that follow `--` on the command line of a matrix.
        """
        run = _load_command("run")
        typed_for_runs = run.typed_options(click.Context(run), run_args)[1]
        settings = self._read_settings()
        self._merge_fault_parameters(settings, typed)
        own: list[str] = []
        for_runs: list[str] = []
        for setting in settings.values():
            if option := _options_of(self._name).get(setting.flag):
                own += self._translate(setting, option, typed)
            elif self._name == "matrix" and _applies_to_each_run(setting.flag):
                for_runs += self._translate(
                    setting, _options_of("run")[setting.flag], typed_for_runs
                )
            else:
                why = f"ignoring {setting.path[-1]}, which `harness {self._name}` does not have"
                echo(f"harness: {self._file.locate(setting.path)}: {why}", err=True)
        return own, for_runs

    def _read_settings(self) -> dict[str, Setting]:
        """Return the top-level keys by flag, overridden by those in the command's own table."""
        content = self._file.content
        shared = {k: v for k, v in content.items() if k not in (*COMMANDS, FAULTS)}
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
            self._refuse_passwords(path, value)
            found = (_options_of(name).get(typed_flag) for name in commands)
            option = next(filter(None, found), None)
            if option is None:
                guesses = (_load_command(name).suggest_flag(typed_flag) for name in commands)
                guess = next(filter(None, guesses), "").removeprefix("--")
                hint = did_you_mean(key, (*COMMANDS, FAULTS)) if isinstance(value, dict) else ""
                hint = hint or (guess and f" (did you mean {guess!r}?)")
                advice = f"the keys are the flags of `harness {commands[0]} --help`"
                raise self._file.error(path, f"unknown key {key!r}{hint}; {advice}")
            flag = next(each for each in option.opts if each.startswith("--"))
            if flag.removeprefix("--") in NOT_IN_FILES:
                raise self._file.error(path, f"pass {flag} on the command line, not in a test file")
            if flag in settings:
                raise self._file.error(path, f"{key} repeats {settings[flag].path[-1]}: remove one")
            settings[flag] = Setting(path, flag, value)
        return settings

    def _refuse_passwords(self, path: KeyPath, value: Any) -> None:
        """Raise for a password, because test files are committed and shared."""
        if isinstance(value, dict):
            for key, item in value.items():
                self._refuse_passwords((*path, key), item)
        elif path[-1].lower() in PASSWORD_KEYS or (
            path[-1] == "nodes" and PASSWORD_IN_URL.search(str(value))
        ):
            raise self._file.error(path, PASSWORD_ADVICE)

    def _merge_fault_parameters(
        self, settings: dict[str, Setting], typed: Mapping[str, Any]
    ) -> None:
        """Add the parameters in `[faults.NAME]` tables to the setting of --nemesis, in place."""
        tables = self._file.content.get(FAULTS, {})
        if not isinstance(tables, dict) or not all(isinstance(t, dict) for t in tables.values()):
            raise self._file.error(
                (FAULTS,),
                'select faults with nemesis = ["kill", "slow"], and put the parameters of a fault '
                "in a table such as [faults.slow]",
            )
        if tables:
            settings.setdefault("--nemesis", Setting((FAULTS,), "--nemesis", list(tables)))
        if "--nemesis" in settings:
            path, _, value = settings["--nemesis"]
            texts = self._texts(path, value)
            is_axis = path == ("matrix", "nemesis")
            alternatives = texts if is_axis else [",".join(texts) or "none"]
            try:
                merged = [_with_parameters(text, tables) for text in alternatives]
            except UsageError as e:
                raise self._file.error(path, str(e)) from e
            settings["--nemesis"] = Setting(path, "--nemesis", merged if is_axis else merged[0])
        for name in tables:
            if name not in self._selected_anywhere():
                advice = f"[faults.{name}] has no effect: add {name!r} to nemesis"
                raise self._file.error((FAULTS, name), advice)
        overriding = typed.get("nemesis") or typed.get("nemeses")
        custom = settings.get("--fault-command")
        if overriding and custom is not None and isinstance(custom.value, dict):
            # `harness run` rejects a custom fault that --nemesis does not select.
            selected = parse_nemesis(",".join(overriding))[0].split(",")
            used = {name: table for name, table in custom.value.items() if name in selected}
            settings["--fault-command"] = custom._replace(value=used)
        if "plan" in typed:
            settings.pop("--nemesis", None)

    def _selected_anywhere(self) -> list[str]:
        """Return the faults that the file selects for any command."""
        content = self._file.content
        selected = [] if "nemesis" in content else list(content[FAULTS])
        for prefix in [(), *((name,) for name in COMMANDS)]:
            table = content.get(prefix[0], {}) if prefix else content
            for text in self._texts((*prefix, "nemesis"), table.get("nemesis", [])):
                selected += parse_nemesis(text)[0].split(",")
        return selected

    def _translate(
        self, setting: Setting, option: click.Option, typed: Mapping[str, Any]
    ) -> list[str]:
        """Return the arguments for one key, without those that the command line overrides."""
        path, flag, value = setting
        overriding = typed.get(str(option.name))
        if isinstance(value, dict):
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
        if not _takes_names(option):
            raise self._file.error(setting.path, f"{setting.path[-1]} takes a value, not a table")
        for name, value in setting.value.items():
            path = (*setting.path, name)
            if setting.flag == "--option" and name in OFTEN_MISPLACED:
                # TOML has no way to end a table, so a key that is appended to a file lands in one.
                header = ".".join(setting.path)
                advice = f"{name} is below the header [{header}]: move it above the first table"
                raise self._file.error(path, advice)
            if option.nargs == 2:
                yield name, [setting.flag, name, self._fault_command(path, value)]
            elif isinstance(value, dict | list) or "=" in name:
                raise self._file.error(path, f"{name} must be a string, a number, true or false")
            else:
                # Redis writes booleans as yes and no.
                words = ("no", "yes") if setting.flag == "--option" else ("false", "true")
                text = words[value] if isinstance(value, bool) else str(value)
                yield name, [f"{setting.flag}={name}={text}"]

    def _fault_command(self, path: KeyPath, table: Any) -> str:
        """Return a `[fault-command.NAME]` table in the syntax of --fault-command."""
        if not isinstance(table, dict) or not all(isinstance(v, str) for v in table.values()):
            raise self._file.error(path, "expected a table with the strings begin, heal and probe")
        for key in table.keys() - {"begin", "heal", "probe"}:
            hint = did_you_mean(key, ("begin", "heal", "probe"))
            raise self._file.error((*path, key), f"unknown key {key!r}{hint}")
        text = ";".join(f"{part}={command}" for part, command in table.items())
        try:
            parsed = parse_command(path[-1], text)
        except UsageError as e:
            raise self._file.error(path, str(e)) from e
        if parsed != {part: command.strip() for part, command in table.items()}:
            raise self._file.error(path, "a command must not contain ;begin=, ;heal= or ;probe=")
        return text

    def _texts(self, path: KeyPath, value: Any) -> list[str]:
        """Return a string, a number or a list of them as command-line text."""
        items = value if isinstance(value, list) else [value]
        for item in items:
            if isinstance(item, bool) or not isinstance(item, str | int | float):
                found = json.dumps(item, default=str)
                raise self._file.error(path, f"{path[-1]} takes a string or a number, not {found}")
        return [str(item) for item in items]


def _with_parameters(nemesis: str, tables: Mapping[str, Mapping[str, Any]]) -> str:
    """Add the parameters in `tables` to a value of --nemesis, whose own parameters win."""
    names, inline = parse_nemesis(nemesis)
    parameters = {
        name: {key: parameter_text(value) for key, value in tables.get(name, {}).items()}
        | inline.get(name, {})
        for name in names.split(",")
    }
    return format_nemesis(names, parameters)


def _add_fault_parameters(args: list[str], tables: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """Return a command line whose --nemesis flags also have the parameters in `tables`."""
    result = []
    for previous, argument in itertools.pairwise(["", *args]):
        if previous == "--nemesis":
            argument = _with_parameters(argument, tables)
        elif argument.startswith("--nemesis="):
            argument = "--nemesis=" + _with_parameters(argument.partition("=")[2], tables)
        result.append(argument)
    return result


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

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

import itertools
import json
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from harness.cli.arguments import load_command, options_of, takes_names
from harness.cli.file_faults import (
    FAULTS,
    fault_command_text,
    read_fault_parameters,
)
from harness.cli.file_requests import (
    COMMANDS,
    TABLES,
    USUAL_RULES,
    VARIANTS,
    FileRules,
    chosen_variant,
    command_for,
    refuse_dropped_keys,
)
from harness.cli.option_sets import option_sets
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.inputs.description_file import TABLE as DATABASE
from harness.inputs.description_file import driver_of
from harness.inputs.fault_parameters import parse_nemesis
from harness.inputs.option_values import entry_text, nemesis_text
from harness.inputs.secret_rule import is_password
from harness.inputs.toml_file import KeyPath, TomlFile
from harness.printing import echo
from harness.registry import did_you_mean, names
from harness.spec import ALL, FLAGS
from harness.violations.checks import LIMIT_FIELDS

DEFAULT_FILE: Final = "test.toml"
TYPED_ARGUMENTS: Final = "harness.typed"  # the key in `Context.meta` of the user's own arguments
MATRIX_AXES: Final = ("target", "workload", "nemesis")
# The parameters of `harness run` that cannot differ between the runs of a matrix.
WHOLE_MATRIX_OPTIONS: Final = frozenset(
    {
        "seed",
        "test_count",
        "repeat",
        "results_dir",
        "form",
        "junit",
        "summary",
        "baseline",
        "allow_unknown",
        "verbose",
        "until_invalid",
    }
)
RELATIVE_TO_FILE: Final = ("--config", "--sentinel-config", "--acl-file")
NOT_IN_FILES: Final = ("resume", "file")
# Keys that no server has as a setting. Others do overlap, such as `timeout` and `port`.
OFTEN_MISPLACED: Final = (
    *MATRIX_AXES, "time-limit", "seed", "runs", "junit", "nodes", "expect", "env", "rate",
    "concurrency", *(FLAGS[field] for field in LIMIT_FIELDS), "require-ok", "write-concern", "gate",
    "config", "sentinel-config", "acl-file", "unset",
    *(key for each in option_sets() for key in each.often_misplaced),
)  # fmt: skip
# For an option on the command line, by parameter name: the settings of a file that it replaces.
REPLACES: Final = {
    "target": ("--database",),
    "targets": ("--database",),
    "database": ("--target", "--command"),
    "plan": ("--nemesis",),
    "nemesis": ("--plan",),
    "nemeses": ("--plan",),
}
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


Settings = dict[str, Setting]  # by flag


def _replaced_by(parameter: str) -> list[str]:
    """Return the flags of a file's settings that an option replaces."""
    tables = (REPLACES, *(each.replaces for each in option_sets()))
    return [flag for table in tables for flag in table.get(parameter, ())]


def override(settings: Settings, overrides: Settings) -> Settings:
    """Return the union of two sets of settings. Tables are merged name by name."""
    merged = dict(settings)
    for flag, setting in overrides.items():
        inherited = settings[flag].value if flag in settings else None
        if isinstance(inherited, dict) and isinstance(setting.value, dict):
            setting = setting._replace(value=inherited | setting.value)
        merged[flag] = setting
    return merged


class Variant(NamedTuple):
    """A `[variants.NAME]` table.

    Attributes:
        unset: The keys that the variant does not inherit, such as `config` or `option.hz`.
    """

    settings: Settings
    unset: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The name of the variant; empty if the file has none."""
        return str(self.settings["--variant"].value) if "--variant" in self.settings else ""

    def apply(self, shared: Settings) -> Settings:
        """Return the settings of this variant's runs."""
        inherited, options = dict(shared), options_of("run")
        for flag in self.settings:
            for contradicted in _replaced_by(str(options[flag].name)):
                inherited.pop(contradicted, None)
        for key in self.unset:
            flag, _, name = f"--{key}".partition(".")
            setting = inherited.pop(flag, None)
            if name and setting is not None and isinstance(setting.value, dict):
                others = {k: v for k, v in setting.value.items() if k != name}
                inherited[flag] = setting._replace(value=others)
        return override(inherited, self.settings)

    def decides(self, key: str) -> bool:
        """Return whether the variant sets or unsets a key."""
        table, _, name = key.partition(".")
        setting = self.settings.get(f"--{table}")
        if key in self.unset or table in self.unset:
            return True
        return setting is not None and (
            not isinstance(setting.value, dict) or name in setting.value
        )


class CommandWithTestFile(Command):
    """A command whose first argument is an optional test file. Flags override the file."""

    def __init__(self, *args: Any, rules: FileRules = USUAL_RULES, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.rules = rules

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:
            return super().parse_args(ctx, args)
        ctx.meta[TYPED_ARGUMENTS] = list(args)
        file = self.read_test_file(ctx, args)
        if file is None:
            remaining = super().parse_args(ctx, list(args))
            self.warn_about_default_file(ctx, args)
            return remaining
        translator, typed = Translator(file, ctx, self.rules), self.typed_options(ctx, args)[1]
        settings = translator.settings
        if (variant := chosen_variant(file, str(self.name), typed)) is not None:
            settings = translator.variant(variant).apply(settings)
        args = translator.translate(settings, args, typed, [])
        refuse_dropped_keys(file, str(self.name), typed, self.rules)
        translator.report_ignored()
        return super().parse_args(ctx, args)

    def read_test_file(self, ctx: click.Context, args: list[str]) -> TomlFile | None:
        """Return the test file that the arguments name, if any. Raises `UsageError`."""
        values, typed = self.typed_options(ctx, args)
        # `harness matrix` has one list of arguments: the file, then the run options after `--`.
        positional = values.get("options" if self.name == "matrix" else "test_file")
        arguments = [positional] if isinstance(positional, str) else positional
        first = arguments[0] if isinstance(arguments, list | tuple) and arguments else "-"
        if first.startswith("-") or "help" in typed or "h" in typed:
            return None
        if "resume" in typed:
            raise UsageError(f"--resume reuses the original options: remove {first}")
        if not os.path.isfile(first):
            _refuse_name_as_file(first, typed, options_of(str(self.name)))
        file = TomlFile(Path(first))
        _refuse_passwords(file, (), file.content)
        return file

    def warn_about_default_file(self, ctx: click.Context, args: list[str]) -> None:
        # A matrix parses each of its runs with `run`, after it has read the test file itself.
        is_nested = ctx.parent is not None and ctx.parent.invoked_subcommand != ctx.info_name
        if not is_nested and ctx.params.get("resume") is None and _ignores_default_file(args):
            advice = f"to use it, run `harness {self.name} {DEFAULT_FILE}`"
            echo(f"harness: ignoring {DEFAULT_FILE} in this directory; {advice}", err=True)


def command_to_run(args: list[str]) -> str:
    """Return `run`, or `matrix` if only that honours the test file in these arguments of `run`.

    The GitHub action calls this function. Raises `UsageError`.
    """
    run = load_command("run")
    ctx = click.Context(run)
    values, typed = run.typed_options(ctx, args)
    if not isinstance(values.get("test_file"), str):
        return "run"
    file = TomlFile(Path(values["test_file"]))
    if isinstance(file.content.get("matrix"), list):
        return "matrix"
    Translator(file, ctx)  # validates the tables
    return "matrix" if command_for(file, typed) == "matrix" else "run"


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


class Translator:
    """Translates a test file into the arguments of one command. Methods raise `UsageError`."""

    def __init__(self, file: TomlFile, ctx: click.Context, rules: FileRules = USUAL_RULES) -> None:
        self.file, self._ctx, self._rules = file, ctx, rules
        self._name = str(ctx.command.name)
        self._parameters = read_fault_parameters(file)
        self._ignored: list[list[str]] = []  # the notes of each translation
        self.settings = self._read_settings()
        tables = file.content.get(VARIANTS, {})
        if not isinstance(tables, dict) or not all(isinstance(t, dict) for t in tables.values()):
            raise file.error((VARIANTS,), "write each variant as a table, such as [variants.fsync]")
        self.variants = {name: self._read_variant(name, table) for name, table in tables.items()}

    def variant(self, name: str) -> Variant:
        """Return the variant that --variant selects. Without variants, it is only a label."""
        if self.variants and name not in self.variants:
            known = ", ".join(map(repr, self.variants))
            raise UsageError(f"{self.file.path} has no variant {name!r}; choose from: {known}")
        return self.variants.get(name, Variant({}))

    def _read_variant(self, name: str, table: Mapping[str, Any]) -> Variant:
        path = (VARIANTS, name)
        if not name.strip() or not name.isprintable():
            raise self.file.error(path, "a variant's name must be one line of printable text")
        settings, unset = self.read_overrides(path, table)
        return Variant(settings | {"--variant": Setting(path, "--variant", name)}, unset)

    def read_overrides(self, path: KeyPath, table: Mapping[str, Any]) -> Variant:
        """Return the keys that a variant or a scenario sets and unsets."""
        options = options_of("run")
        settings = self._read_run_options(path, {k: v for k, v in table.items() if k != "unset"})
        unset = []
        for key in self._texts((*path, "unset"), table.get("unset", [])):
            head, dot, entry = key.partition(".")
            flag = "--" + head.replace("_", "-")
            if not applies_to_each_run(flag) or (dot and not takes_names(options[flag])):
                advice = 'list options of a run, as in unset = ["config", "option.appendonly"]'
                raise self.file.error((*path, "unset"), f"cannot unset {key!r}; {advice}")
            unset.append(flag.removeprefix("--") + dot + entry)
        unset += [flag.removeprefix("--") for flag, each in settings.items() if each.value is False]
        settings = {flag: each for flag, each in settings.items() if each.value is not False}
        return Variant(settings, tuple(unset))

    def _read_run_options(self, path: KeyPath, table: Mapping[str, Any]) -> Settings:
        """Return the keys of a table that applies to only some runs of a matrix."""
        settings = self._read_table(path, table, ("run", "matrix"))
        for flag, setting in settings.items():
            if not applies_to_each_run(flag):
                advice = f"{setting.path[-1]} applies to the whole matrix: move it to [matrix]"
                raise self.file.error(setting.path, advice)
        return settings

    def translate(
        self, settings: Settings, args: list[str], typed: Mapping[str, Any], run_args: list[str]
    ) -> list[str]:
        """Return the command line with the options for `settings` added.

        Args:
            typed: The values of the options in `args`, by parameter name.
            run_args: The options of `harness run` that follow `--` in the `args` of a matrix.
        """
        run = load_command("run")
        typed = {**run.typed_options(click.Context(run), run_args)[1], **typed}
        settings = dict(settings)
        self._ignored.append([])
        self._drop_overridden(settings, typed)
        if self._rules.selects_faults:
            self._select_faults(settings, typed)
        own: list[str] = []
        for_runs: list[str] = []
        for setting in settings.values():
            if option := options_of(self._name).get(setting.flag):
                own += self._arguments(setting, option, typed)
            elif self._name == "matrix" and applies_to_each_run(setting.flag):
                for_runs += self._arguments(setting, options_of("run")[setting.flag], typed)
            elif why := self._rules.why_harmless(setting.flag.removeprefix("--"), setting.value):
                # `refuse_dropped_keys` reports the other keys.
                self._ignore(setting.path, f"`harness {self._name}` has no such option, and {why}")
        for previous, argument in itertools.pairwise(["", *args]):
            flag, equals, value = argument.partition("=")
            if previous == "--nemesis":
                argument = nemesis_text([argument], self._parameters)
            elif flag == "--nemesis" and equals:
                argument = f"{flag}={nemesis_text([value], self._parameters)}"
            own.append(argument)
        return [*own, *(["--"] if for_runs and "--" not in args else []), *for_runs]

    def _read_settings(self) -> Settings:
        """Return the top-level keys by flag, overridden by those in the command's own table."""
        content = self.file.content
        shared = {k: v for k, v in content.items() if k not in TABLES}
        if isinstance(shared.get(DATABASE), dict):
            shared[DATABASE] = str(self.file.path)  # --database reads the table from this file
        if driver := driver_of(self.file):
            shared["driver"] = driver
        for key in self._rules.implied_keys(shared):
            shared.pop(key, None)
        settings = self._read_table((), shared, (self._name, *COMMANDS))
        for name in COMMANDS:
            table = content.get(name, {})
            if name == "matrix" and isinstance(table, list):
                raise self.file.error((name,), "[[matrix]] tables are only for `harness matrix`")
            if not isinstance(table, dict):
                raise self.file.error((name,), f"{name} must be a table: write [{name}]")
            found = self._read_table((name,), table, (name, "run") if name == "matrix" else (name,))
            if name == self._name:
                settings = override(settings, found)
        return settings

    def _read_table(
        self, prefix: KeyPath, table: Mapping[str, Any], commands: tuple[str, ...]
    ) -> Settings:
        """Return the keys of a table by flag. Each must be an option of one of the `commands`."""
        settings: Settings = {}
        for key, value in table.items():
            path, typed_flag = (*prefix, key), "--" + key.replace("_", "-")
            found = (options_of(name).get(typed_flag) for name in commands)
            option = next(filter(None, found), None)
            if option is None:
                guesses = (load_command(name).suggest_flag(typed_flag) for name in commands)
                guess = next(filter(None, guesses), "").removeprefix("--")
                hint = did_you_mean(key, (*TABLES, "option")) if isinstance(value, dict) else ""
                hint = hint or (guess and f" (did you mean {guess!r}?)")
                if repr(key) in hint:
                    hint = " in this table" if prefix else ""
                advice = f"the keys are the flags of `harness {commands[0]} --help`"
                raise self.file.error(path, f"unknown key {key!r}{hint}; {advice}")
            flag = next(each for each in option.opts if each.startswith("--"))
            if flag.removeprefix("--") in NOT_IN_FILES:
                raise self.file.error(path, f"pass {flag} on the command line, not in a test file")
            if flag in settings:
                raise self.file.error(path, f"{key} repeats {settings[flag].path[-1]}: remove one")
            settings[flag] = Setting(path, flag, value)
        return settings

    def _drop_overridden(self, settings: Settings, typed: Mapping[str, Any]) -> None:
        """Remove the settings that contradict an option on the command line, in place."""
        for name in typed:
            for flag in _replaced_by(name):
                # `all` does not contradict a plan: it randomizes the simulator's configuration.
                nemesis = _typed_faults(typed) or getattr(settings.get("--nemesis"), "value", None)
                if flag not in ("--nemesis", "--plan") or nemesis not in (ALL, [ALL]):
                    settings.pop(flag, None)
        for each in option_sets():
            for flag, why in each.unused_settings(self._name, settings, typed).items():
                if (setting := settings.pop(flag, None)) and why:
                    self._ignore(setting.path, why)

    def _select_faults(self, settings: Settings, typed: Mapping[str, Any]) -> None:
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
                raise self.file.error(path, str(e)) from e
            settings[flag] = Setting(path, flag, alternatives)
        texts = _typed_faults(typed) or alternatives
        selected = [name for text in texts for name in parse_nemesis(text)[0].split(",")]
        for name in self._parameters:
            if name not in selected:
                self._ignore((FAULTS, name), "nemesis does not select this fault")
        custom = settings.get("--fault-command")
        if custom is not None and isinstance(custom.value, dict) and not has_plan:
            for name, table in custom.value.items():
                fault_command_text(self.file, (*custom.path, name), table)  # reports mistakes
                if name not in selected:
                    self._ignore((*custom.path, name), "nemesis does not select this fault")
            used = {name: table for name, table in custom.value.items() if name in selected}
            settings[custom.flag] = custom._replace(value=used)

    def _ignore(self, path: KeyPath, why: str) -> None:
        self._ignored[-1].append(f"{self.file.locate(path)}: ignoring {path[-1]}, because {why}")

    def report_ignored(self) -> None:
        """Print a note for each key that no translation has used."""
        for note in self._ignored[0]:
            if all(note in notes for notes in self._ignored):
                echo(f"harness: {note}", err=True)

    def _arguments(
        self, setting: Setting, option: click.Option, typed: Mapping[str, Any]
    ) -> list[str]:
        """Return the arguments for one key, without those that the command line overrides."""
        path, flag, value = setting
        overriding = typed.get(str(option.name))
        if isinstance(value, dict):
            if not takes_names(option):
                hint = f"; did you mean [{VARIANTS}.NAME]?" if flag == "--variant" else ""
                raise self.file.error(path, f"{path[-1]} takes a value, not a table{hint}")
            names = [v.partition("=")[0] if isinstance(v, str) else v[0] for v in overriding or ()]
            entries = self._table_arguments(setting, option)
            return [argument for name, each in entries if name not in names for argument in each]
        if option.is_flag:
            if not isinstance(value, bool):
                raise self.file.error(path, f"{path[-1]} must be true or false, without quotes")
            return [flag] if value and overriding is None else []
        if takes_names(option):
            raise self.file.error(path, f"{path[-1]} must be a table: write [{'.'.join(path)}]")
        texts = self._texts(path, value)
        is_axis = flag.removeprefix("--") in MATRIX_AXES
        if not texts:
            raise self.file.error(path, f"{path[-1]} is empty: give it a value, or remove it")
        if len(texts) != 1 and (not option.multiple or (is_axis and self._name != "matrix")):
            advice = (
                "; list alternatives in the table [matrix]" if applies_to_each_run(flag) else ""
            )
            raise self.file.error(path, f"{path[-1]} takes one value{advice}")
        if flag in RELATIVE_TO_FILE:
            texts = [str(self.file.path.parent / text) for text in texts]
        for text in texts:
            try:
                option.type.convert(text, option, self._ctx)
            except (UsageError, click.BadParameter) as e:
                message = (
                    str(e).removeprefix("--") if isinstance(e, UsageError) else f"{path[-1]}: {e}"
                )
                raise self.file.error(path, message) from e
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
                raise self.file.error(path, advice)
            if option.nargs == 2:
                yield name, [setting.flag, name, fault_command_text(self.file, path, value)]
            else:
                try:
                    text = entry_text(setting.flag, name, value)
                except UsageError as e:
                    raise self.file.error(path, str(e)) from e
                yield name, [f"{setting.flag}={name}={text}"]

    def _texts(self, path: KeyPath, value: Any) -> list[str]:
        """Return a string, a number or a list of them as command-line text."""
        items = value if isinstance(value, list) else [value]
        for item in items:
            if isinstance(item, bool) or not isinstance(item, str | int | float):
                found = json.dumps(item, default=str)
                raise self.file.error(path, f"{path[-1]} takes a string or a number, not {found}")
        return [str(item) for item in items]


def _refuse_passwords(file: TomlFile, path: KeyPath, value: Any) -> None:
    """Raise `UsageError` for a password, because test files are committed and shared."""
    if isinstance(value, dict):
        for key, item in value.items():
            _refuse_passwords(file, (*path, key), item)
    elif isinstance(value, list):
        for item in value:
            _refuse_passwords(file, path, item)
    elif is_password(path[-1], str(value)):
        raise file.error(path, PASSWORD_ADVICE)


def _typed_faults(typed: Mapping[str, Any]) -> list[str]:
    """Return the values of --nemesis on the command line of a run, a hunt or a matrix."""
    return list(typed.get("nemesis") or typed.get("nemeses") or ())


def applies_to_each_run(flag: str) -> bool:
    """Return whether the runs of one matrix can differ in an option."""
    option = options_of("run").get(flag)
    return option is not None and option.name not in WHOLE_MATRIX_OPTIONS

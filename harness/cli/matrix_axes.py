"""Expands the axes and variants of `harness matrix` into command lines without alternatives.

Each line may still list several targets, workloads and faults, but has one set of run options:

    --rate 1 --rate 2 --nemesis kill        --nemesis=kill -- --rate=1
                                            --nemesis=kill -- --rate=2
"""

import itertools
import math
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

import click

from harness.campaigns.matrix import PASSWORD_VARIABLES
from harness.cli.arguments import (
    Argument,
    join_arguments,
    load_command,
    options_of,
    split_arguments,
)
from harness.cli.file_options import (
    MATRIX_AXES,
    CommandWithTestFile,
    Setting,
    Translator,
    Variant,
    applies_to_each_run,
    override,
)
from harness.cli.file_requests import VARIANTS, refuse_dropped_keys
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.inputs.toml_file import TomlFile
from harness.printing import echo

COMBINATIONS: Final = "harness.combinations"  # the key of a `list[Combination]` in `Context.meta`
MAX_COMBINATIONS: Final = 1000  # each is validated before the first run starts
SEPARATOR: Final = Argument("--")


class Combination(NamedTuple):
    """The parameters of `harness matrix` for one value of each axis, and its scenario's name."""

    params: dict[str, Any]
    scenario: str


class _Line(NamedTuple):
    words: tuple[str, ...]
    scenario: str = ""


class _Scenario(NamedTuple):
    """An entry of the axis `nemesis`. `skip` has the names of the variants that it omits."""

    overrides: Variant
    name: str = ""
    skip: tuple[str, ...] = ()


class MatrixCommand(CommandWithTestFile):
    """A command that also accepts the options of `harness run`, each with alternatives."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:
            return super().parse_args(ctx, args)
        own, axes = self._split(ctx, args)
        file = self.read_test_file(ctx, _words(own, [each for axis in axes for each in axis[0]]))
        if file is not None and isinstance(file.content.get("matrix"), list):
            own, file = [Argument("--file", (str(file.path),)), *own], None
        _refuse_too_many(axes)
        choices = [[*itertools.chain(*choice)] for choice in itertools.product(*axes)]
        if file is None:
            lines = [_Line(tuple(_words(own, choice))) for choice in choices]
        else:
            # A flag or a variant that overrides an axis makes several lines equal.
            lines = list(dict.fromkeys(self._expand_file(ctx, file, own, choices)))
        remaining = Command.parse_args(self, ctx, list(lines[0].words))
        ctx.meta[COMBINATIONS] = []
        for line in lines:
            context = click.Context(self, ctx.parent, ctx.info_name)
            click.Command.parse_args(self, context, list(line.words))
            ctx.meta[COMBINATIONS].append(Combination(context.params, line.scenario))
        if file is None:
            self.warn_about_default_file(ctx, list(lines[0].words))
        return remaining

    def _split(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[list[Argument], list[list[list[Argument]]]]:
        """Return the matrix's own arguments, and the alternatives of each run option."""
        own, run = options_of("matrix"), options_of("run")
        extra = {flag: each for flag, each in run.items() if own.keys().isdisjoint(each.opts)}
        params = list(dict.fromkeys((own | extra).values()))
        run_command = load_command("run")
        # This reports syntax errors. The groups rank the suggestions for an unknown flag.
        Command(self.name, params=params, groups=run_command.groups).typed_options(ctx, args)
        del own["--resume"]  # its value is optional
        arguments = [*split_arguments(args, own | extra), SEPARATOR]
        end = arguments.index(SEPARATOR)
        before, shared = arguments[:end], arguments[end + 1 : -1]
        run_command.typed_options(ctx, join_arguments(shared))
        by_key: dict[str, list[Argument]] = {}
        for each in before:
            if each.flag in extra:
                by_key.setdefault(each.key, []).append(each)
        if repeated := sorted(by_key.keys() & {e.key for e in shared if not e.accumulates}):
            raise UsageError(f"{repeated[0]} is set both before and after --: remove the --")
        axes = [
            [group]
            if any(each.accumulates or each.flag in PASSWORD_VARIABLES for each in group)
            else [[each] for each in dict.fromkeys(group)]
            for group in by_key.values()
        ]
        return [each for each in before if each.flag not in extra], [[shared], *axes]

    def _expand_file(
        self, ctx: click.Context, file: TomlFile, own: list[Argument], choices: list[list[Argument]]
    ) -> Iterator[_Line]:
        """Yield a line for each variant, scenario, and value of the file's and the flags' axes."""
        translator = Translator(file, ctx)
        variants = list(translator.variants.values()) or [Variant({})]
        if names := [e.value for choice in choices for e in choice if e.flag == "--variant"]:
            variants = [translator.variant(name) for name in dict.fromkeys(names)]
        scenarios = _scenarios(translator, [e.value for e in own if e.flag == "--nemesis"])
        if scenarios:
            own = [each for each in own if each.flag != "--nemesis"]
        axes = [axis for each in translator.settings.values() for axis in _axes(file, each)]
        scenarios = scenarios or [_Scenario(Variant({}))]
        _refuse_too_many([variants, scenarios, choices, *axes])
        if all(variant.name in each.skip for variant in variants for each in scenarios):
            advice = "every selected scenario skips the selected variants; select others"
            raise file.error(("matrix", "nemesis"), advice)
        for variant in variants:
            keys = {e.key for e in itertools.chain(own, *choices) if _is_overridden(e, variant)}
            for key in sorted(keys - {"variant"}):
                name = variant.name
                where = file.locate((VARIANTS, name))
                echo(f"harness: {where}: the variant {name!r} overrides your {key}", err=True)
            for scenario, choice, values in itertools.product(
                scenarios, choices, itertools.product(*axes)
            ):
                if variant.name in scenario.skip:
                    continue
                settings = translator.settings
                for value in values:
                    settings = override(settings, {value.flag: value})
                settings = variant.apply(scenario.overrides.apply(settings))
                words = _words(
                    *([e for e in part if not _is_overridden(e, variant)] for part in (own, choice))
                )
                params, typed = self.typed_options(ctx, words)
                words = translator.translate(settings, words, typed, list(params["options"][1:]))
                yield _Line(tuple(words), scenario.name)
        for_runs = load_command("run").typed_options(ctx, join_arguments(choices[0]))[1]
        refuse_dropped_keys(file, "matrix", for_runs | self.typed_options(ctx, _words(own, []))[1])
        translator.report_ignored()


def _is_overridden(argument: Argument, variant: Variant) -> bool:
    """A variant wins over flags, because its name would otherwise describe other settings."""
    return argument.option is not None and variant.decides(argument.key)


def _words(own: Sequence[Argument], for_runs: Sequence[Argument]) -> list[str]:
    return join_arguments([*own, SEPARATOR, *for_runs])


def _refuse_too_many(axes: Sequence[Sequence[object]]) -> None:
    if (count := math.prod(map(len, axes))) > MAX_COMBINATIONS:
        raise UsageError(
            f"the options have {count:,} combinations, but the limit is {MAX_COMBINATIONS:,}: "
            "remove an axis, or sample them with `harness hunt`"
        )


def _axes(file: TomlFile, setting: Setting) -> Iterator[list[Setting]]:
    """Yield the lists of alternatives in one key of the table [matrix]."""
    path, flag, value = setting
    if path[0] != "matrix" or path[-1] in MATRIX_AXES or not applies_to_each_run(flag):
        return
    if isinstance(value, dict):
        for name, values in file.content["matrix"][path[-1]].items():
            if isinstance(values, list) and values:
                yield [Setting(path, flag, {name: each}) for each in values]
    elif isinstance(value, list) and value:
        option = options_of("run")[flag]
        if all(isinstance(each, list) for each in value) or not any(
            isinstance(each, dict) or Argument(flag, (str(each),), option).accumulates
            for each in value
        ):
            yield [Setting(path, flag, each) for each in value]


def _scenarios(translator: Translator, typed: list[str]) -> list[_Scenario]:
    """Return the entries of the axis `nemesis` if any is a table, or those for --nemesis."""
    path = ("matrix", "nemesis")
    entries = translator.file.content.get("matrix", {}).get("nemesis")
    if not isinstance(entries, list) or not any(isinstance(each, dict) for each in entries):
        return []
    tables = [each if isinstance(each, dict) else {"nemesis": each} for each in entries]
    selected = [
        table
        for text in typed
        for table in [t for t in tables if text in (t.get("nemesis"), t.get("name"))]
        or [{"nemesis": text}]
    ]
    scenarios = []
    for table in map(dict, selected or tables):
        name = table.pop("name", "")
        if "nemesis" not in table or not isinstance(name, str) or not name.isprintable():
            example = '{name = "crash", nemesis = "kill", hold = "5s"}'
            raise translator.file.error(path, f"expected faults, or a table such as {example}")
        skip = table.pop("skip", [])
        if not isinstance(skip, list) or not all(isinstance(each, str) for each in skip):
            raise translator.file.error(path, 'skip takes names of variants, as in skip = ["a"]')
        scenarios.append(_Scenario(translator.read_overrides(path, table), name, tuple(skip)))
    return scenarios

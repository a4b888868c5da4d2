"""Option parsing: values with units, suggestions for typos, and warnings for repeated options."""

from collections.abc import Mapping, Sequence
from typing import Any

import click

from harness.cli.help import GroupedHelp
from harness.cli.output_files import prepare_outputs
from harness.errors import UsageError
from harness.inputs.quantities import (
    parse_byte_size,
    parse_duration_s,
    parse_quantity,
    parse_whole_number,
)
from harness.printing import echo


class _QuantityType(click.ParamType):  # type: ignore[type-arg]  # before click 8.2 it takes none
    """Base class of the option types that parse a quantity, and name the option in errors."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        return self.read(value, param.opts[0] if param is not None else "")

    def read(self, value: str | float, what: str) -> float:
        """Parse a value. `what` is the option's flag, for error messages."""
        raise NotImplementedError


class Time(_QuantityType):
    """A duration such as 30s or 2m, converted to seconds.

    Args:
        bare: The unit to assume if the number has none.
        least: The minimum accepted duration.
    """

    name = "time"

    def __init__(self, bare: str = "s", *, least: float = 0) -> None:
        self._bare, self._least = bare, least

    def read(self, value: str | float, what: str) -> float:
        found = parse_duration_s(value, what, bare=self._bare)
        if found < self._least:
            raise UsageError(f"{what} {value}: must be at least {self._least:g}s")
        return found


class Number(_QuantityType):
    """A number such as 500 or 20k."""

    name = "number"

    def read(self, value: str | float, what: str) -> float:
        return parse_quantity(value, what)


class WholeNumber(_QuantityType):
    """A whole number such as 500 or 100k."""

    name = "number"

    def read(self, value: str | float, what: str) -> float:
        return parse_whole_number(str(value), what)


class Size(_QuantityType):
    """A number of bytes, such as 100 or 10kB."""

    name = "size"

    def read(self, value: str | float, what: str) -> float:
        return parse_byte_size(str(value), what)


_RAW_VALUES = "harness.raw"  # the key in `Context.meta` of the parameters' unconverted values
# The options of `harness run` that name the system under test.
SYSTEM_OPTIONS = ("--target", "--binary", "--command", "--nodes", "--application", "--driver")


# Help groups for the options that all commands with a verdict share.
OUTPUT_GROUPS = {
    "Output": "--verbose --quiet --json --junit --summary --results",
    "Exit code": "--gate --expect --allow-unknown --baseline",
}
# Each entry lists flags with a similar meaning, in harness or in other tools, for "did you mean"
# suggestions. Matching by spelling alone would suggest `--fault-command` for `--fault`.
SYNONYMS = (
    "--nemesis --nemeses --fault --faults --chaos --inject",
    "--time-limit --for --seconds --budget --duration --time",
    "--nodes --node --node-count --host --url --address --addresses --server --servers --replicas",
    "--concurrency --workers --threads --connections --vus --num-clients",
    "--jobs --at-once --parallel --workers",
    "--test-count --runs --seeds --count --iterations",
    "--target --db --database --system",
    "--results --output --out --dir --directory --store",
    "--rate --rps --qps --throughput",
    "--model --checker --consistency --isolation --consistency-models --expected-consistency-model",
    "--option --options --config --set",
    "--no-shrink --no-minimize",
    "--until-invalid --repeat --fail-fast --exitfirst",
    "--tls --ssl",
    "--env --environment",
    "--interval --nemesis-interval",
    "--keys --key-count",
    "--user --username",
    "--binary --bin",
)


class RenamedOption(click.Option):
    """An option whose help shows only its first flag. Its other flags are those of releases."""

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        record = super().get_help_record(ctx)
        return record and (record[0].replace(", ".join(self.opts), self.opts[0]), record[1])


class Command(GroupedHelp):
    """A click command that suggests flags for typos and warns about repeated options.

    Without the warning, click would silently use the last value of a repeated option. The command
    runs only if its output files damage no other file.

    Attributes:
        refused: Maps flags of other commands, which users may try here, to advice on what to do
            instead.
    """

    def __init__(self, *args: Any, refused: Mapping[str, str] | None = None, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.refused = refused or {}

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:  # shell completion must print no warnings
            return super().parse_args(ctx, args)
        values, passed_params = self._parse_without_conversion(ctx, args)
        ctx.meta[_RAW_VALUES] = values
        for option in dict.fromkeys(passed_params):
            if (option.metavar or "").startswith(("NAME=", "NAME ")):
                _warn_repeated_names(option, values[option.name])
            if "--clients" in option.opts and isinstance(option.type, click.Choice):
                _refuse_client_count(str(values[option.name]))
            once = isinstance(option, click.Option) and not (option.multiple or option.is_flag)
            if once:
                warn_if_repeated(option.opts[0], passed_params.count(option))
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        prepare_outputs(ctx, ctx.meta[_RAW_VALUES])
        return super().invoke(ctx)

    def typed_options(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the raw values of all parameters, and those of the options in `args`, by name."""
        values, passed_params = self._parse_without_conversion(ctx, args)
        names = (str(each.name) for each in passed_params if isinstance(each, click.Option))
        return values, {name: values[name] for name in names}

    def _parse_without_conversion(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[dict[str, Any], list[click.Parameter]]:
        """Return the raw values by name, and a parameter for each occurrence in `args`."""
        try:
            values, _, passed_params = self.make_parser(ctx).parse_args(args=list(args))
        except click.NoSuchOption as e:
            flag = self.suggest_flag(e.option_name)
            if flag in self.refused:
                guess = "" if flag == e.option_name else f" (did you mean {flag!r}?)"
                raise UsageError(f"{e.option_name}{guess}: {self.refused[flag]}") from e
            raise click.NoSuchOption(
                e.option_name,
                f"No such option {e.option_name!r}." + (f" Did you mean {flag!r}?" if flag else ""),
                ctx=ctx,
            ) from e
        return values, passed_params

    def suggest_flag(self, typed: str) -> str:
        """Return the flag that the user most likely meant by an unknown flag, or "".

        Among synonyms, the flag that comes first in the help wins.
        """
        import difflib

        grouped = self.grouped_options().values()
        flags = [
            flag
            for group in grouped
            for option in group
            for flag in (option.opts[:1] if isinstance(option, RenamedOption) else option.opts)
        ]
        flags += [*self.refused, "--help"]
        meanings: dict[str, str] = {}
        for family in map(str.split, SYNONYMS):
            if own := [flag for flag in flags if flag in family]:
                meanings |= dict.fromkeys(family, own[0])
        meanings |= {flag: flag for flag in flags}
        # Compare names without the dashes, which would make all short flags look alike.
        by_name = {word.lstrip("-"): flag for word, flag in meanings.items()}
        name = typed.lstrip("-")
        if name in by_name:
            return by_name[name]
        if len(name) > 2 and (begun := [f for f in flags if f.lstrip("-").startswith(name)]):
            return begun[0]
        near = difflib.get_close_matches(name, by_name, 1, cutoff=0.75)
        return by_name[near[0]] if near else ""


def _refuse_client_count(value: str) -> None:
    """Raise `UsageError` if --clients has a number, as it does in other tools."""
    if value.removesuffix("n").isdecimal():
        raise UsageError(
            f"--clients sets how clients react to a failover; did you mean `--concurrency {value}`?"
        )


def _warn_repeated_names(option: click.Parameter, values: Sequence[str | Sequence[str]]) -> None:
    """Warn about names that occur in several `NAME=VALUE` or `NAME VALUE` arguments."""
    names = [v.partition("=")[0] if isinstance(v, str) else v[0] for v in values]
    for name in dict.fromkeys(names):
        warn_if_repeated(f"{option.opts[0]} {name}", names.count(name))


def warn_if_repeated(what: str, times: int) -> None:
    """Warn that only the last value is used if an option was passed more than once."""
    if times > 1:
        echo(f"harness: {what} was passed {times} times; using the last value", err=True)


SCHEDULER_OPTION = click.option(
    "--scheduler",
    metavar="tcp://HOST:PORT",
    default=None,
    help="Distribute the runs to the workers of a Dask scheduler. Each worker needs harness "
    "installed.",
)

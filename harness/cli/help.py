"""Formats command help: `-h` fits on one screen, and `--help` lists every option, in groups.

The cloup library has option groups too, but no short form of the help. It also ties a group to the
declaration of an option, whereas the commands here share options and group them differently.
"""

import inspect
import re
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import click

from harness.manual import with_installed_pages
from harness.printing import Styled, echo, format_safe_line

Row = tuple[str, str]  # a term, such as `--seed N`, and its description

UNGROUPED: Final = "Other options"
MAX_TERM_COLUMNS: Final = 24  # a longer term has its description on the next line
_TRAILING_REMARK_PATTERN: Final = r"\s+(\[(?:default|env var).*\])$"
# click appends the range of a numeric option as a formula, such as `x>=1`. The help omits the
# formula, because the error for an invalid value states the range.
_NUMBER_RANGE_PATTERN: Final = r"\s+\[\S*x[<>]=\d+\]$|; \S*x[<>]=\d+(?=\]$)"


def wrap_help_text(text: str, width: int, first: str = "", others: str | None = None) -> list[str]:
    """Wrap help text into lines. Flags and names are never split at a hyphen.

    Args:
        first: The prefix of the first line.
        others: The prefix of the remaining lines. Defaults to `first`.
    """
    # The NUL character keeps `[default:` on the same line as its value.
    glued = with_installed_pages(" ".join(text.split())).replace("[default: ", "[default:\0")
    lines = textwrap.wrap(
        glued,
        width,
        initial_indent=first,
        subsequent_indent=first if others is None else others,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace("[default:\0", "[default: ") for line in lines]


def format_two_columns(rows: Sequence[Row], width: int) -> list[str]:
    """Format (term, description) rows as two indented columns."""
    term_width = max((len(term) for term, _ in rows if len(term) <= MAX_TERM_COLUMNS), default=4)
    indent = " " * (term_width + 4)
    lines = []
    for term, text in rows:
        if len(term) <= term_width and text.strip():
            lines += wrap_help_text(text, width, f"  {term:{term_width}}  ", indent)
        else:
            lines += [f"  {term}", *wrap_help_text(text, width, indent)]
    return lines


def section(title: str, lines: Iterable[str]) -> list[str]:
    """Return the lines of a help section: a blank line, a bold title and the content."""
    return ["", format_safe_line(Styled(f"{title}:", bold=True)), *lines]


def _print_short_help(ctx: click.Context, option: click.Parameter, wanted: bool) -> None:
    if wanted and not ctx.resilient_parsing:
        assert isinstance(ctx.command, GroupedHelp)
        for line in ctx.command.help_lines(ctx, short=True):
            # `echo` would escape the ANSI codes of a bold heading, so strip and reapply the style.
            plain = click.unstyle(line)
            heading, colon, rest = plain.partition(":")
            echo(*([plain] if plain == line else [Styled(heading + colon, bold=True), rest]))
        ctx.exit()


_SHORT_HELP: Final = click.Option(
    ["-h"],
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_short_help,
    help="Show a one-screen summary.",
)


class GroupedHelp(click.Command):
    """A command whose help has groups of options and ends with examples.

    Attributes:
        groups: Maps the title of each group to its space-separated flags. `-h` shows only the first
            group, with the first sentence of each option's help. Flags that the command lacks are
            skipped, so commands can share groups. A command with few options needs no groups.
        examples: Maps a description of each example to its command line.
    """

    def __init__(
        self,
        *args: Any,
        groups: Mapping[str, str] | None = None,
        examples: Mapping[str, str] | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(*args, **kwargs)
        self.groups = groups or {}
        self.examples = examples or {}

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        return [*super().get_params(ctx), _SHORT_HELP]

    def grouped_options(self) -> dict[str, list[click.Option]]:
        """Return the options by group title. An option belongs to the first group that lists it."""
        ungrouped = [
            each for each in self.params if isinstance(each, click.Option) and not each.hidden
        ]
        found = {}
        for title, flags in self.groups.items():
            found[title] = [
                each for flag in flags.split() for each in ungrouped if flag in each.opts
            ]
            ungrouped = [each for each in ungrouped if each not in found[title]]
        found[UNGROUPED if self.groups else "Options"] = ungrouped
        return {title: options for title, options in found.items() if options}

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write("\n".join(self.help_lines(ctx, short=False)))

    def help_lines(self, ctx: click.Context, *, short: bool) -> list[str]:
        """Return the lines of `-h` if `short` is set, otherwise the lines of `--help`."""
        width = ctx.make_formatter().width
        usage = " ".join([ctx.command_path, *self.collect_usage_pieces(ctx)])
        lines = [format_safe_line(Styled("Usage:", bold=True), f" {usage}")]
        paragraphs = inspect.cleandoc(self.help or "").split("\n\n")
        for paragraph in paragraphs[:1] if short else paragraphs:
            lines += ["", *wrap_help_text(paragraph, width)]
        for title, rows in self.sections(ctx, short=short).items():
            lines += section(title, format_two_columns(rows, width))
        examples = []
        for purpose, command in self.examples.items():
            examples += [*([] if short else wrap_help_text(purpose, width, "  # ")), f"  {command}"]
        return lines + (section("Examples", examples) if examples else [])

    def sections(self, ctx: click.Context, *, short: bool) -> dict[str, list[Row]]:
        """Return the help sections between the description and the examples, by title."""
        grouped = self.grouped_options() or {"Options": []}
        titles = list(grouped)[:1] if short else list(grouped)
        rows = {
            title: [_option_help_row(each, ctx, short) for each in grouped[title]]
            for title in titles
        }
        if short:
            everything = "all options" if len(grouped) > 1 else "the full help"
            rows[titles[0]].append(("--help", f"Show {everything}."))
        else:
            last = rows.setdefault("Help" if self.groups else "Options", [])
            last.append(("-h, --help", "Show a one-screen summary (-h) or this text (--help)."))
        return rows


def _option_help_row(option: click.Option, ctx: click.Context, short: bool) -> Row:
    record = option.get_help_record(ctx)
    assert record is not None, "hidden options are in no group"
    term, text = record[0], re.sub(_NUMBER_RANGE_PATTERN, "", record[1])
    if not short:
        return term, text
    description, *remarks = re.split(_TRAILING_REMARK_PATTERN, text)
    sentence = re.split(r"(?<=\.) ", description, maxsplit=1)[0]
    default = re.match(r"\[default: [^;\]]*", "".join(remarks))
    return term, f"{sentence} {default[0]}]" if default else sentence

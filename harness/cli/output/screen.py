"""Terminal output: wrapped paragraphs, the closing verdict, and handling of broken pipes."""

import os
import re
import sys
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import zip_longest
from typing import Any, Final, TextIO

import click

from harness.errors import HarnessError
from harness.inputs.known_secrets import conceal
from harness.printing import COLOUR, Styled, echo, escape_unprintable

Line = Sequence[str | Styled]  # one output line, as the arguments of `echo`

INDENT: Final = 10  # the column in which the text after a label begins
PIPED_INDENT: Final = 12
MAX_WIDTH: Final = 120  # columns; longer rows of prose are hard to read
PIPED_WIDTH: Final = 100  # columns of most tables and of notes in a pipe or a CI log
MIN_TEXT_WIDTH: Final = 20
# Rows per sentence in the final verdict block, so that the block fits on a screen.
MAX_REASON_ROWS: Final = 4
_VERBOSE_CONTEXT_KEY: Final = "harness.verbose"

VERBOSE_OPTION = click.option(
    "-v",
    "--verbose",
    is_flag=True,
    expose_value=False,
    callback=lambda context, _option, value: context.meta.update({_VERBOSE_CONTEXT_KEY: value}),
    help="Show every check with its title and id, including those that passed.",
)


def is_verbose() -> bool:
    """Return whether the current command was called with `--verbose`."""
    context = click.get_current_context(silent=True)
    return context is not None and bool(context.meta.get(_VERBOSE_CONTEXT_KEY))


def is_terminal(stream: TextIO | None = None) -> bool:
    """Return whether a stream, by default standard output, is an interactive terminal."""
    stream = stream or sys.stdout
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def terminal_size(stream: TextIO | None = None) -> os.terminal_size:
    """Return the size of a stream's terminal. COLUMNS and LINES override it."""
    try:
        columns, lines = os.get_terminal_size((stream or sys.stdout).fileno())
    except OSError, ValueError:
        columns = lines = 0
    return os.terminal_size(
        (_int_from_env("COLUMNS") or columns or 80, _int_from_env("LINES") or lines or 24)
    )


def _int_from_env(variable: str) -> int:
    text = os.environ.get(variable, "")
    return int(text) if text.isdecimal() else 0


def wrap_text(text: str, indent: int = 0, stream: TextIO | None = None) -> list[str]:
    """Wrap text at spaces to the terminal's width.

    A word that is longer than a row, such as a path, stays whole so that it can be copied.
    """
    from rich.console import Console  # imported lazily: piped output does not need it
    from rich.text import Text

    width = max(MIN_TEXT_WIDTH, min(MAX_WIDTH, terminal_size(stream).columns) - indent)
    rows = Text(escape_unprintable(text), overflow="ignore").wrap(Console(), width)
    return [row.plain.rstrip() for row in rows]


def paragraph(label: str | Styled, *texts: str | Styled) -> list[Line]:
    """Lay out a label with wrapped texts to its right. Each text begins a new row."""
    rows: list[str | Styled] = []
    for text in texts:
        if isinstance(text, Styled):
            rows += [text._replace(text=row) for row in wrap_text(text.text, INDENT)]
        else:
            rows += wrap_text(text, INDENT)
    return [(*_padded_label(label if number == 0 else ""), row) for number, row in enumerate(rows)]


def copyable_line(label: str, text: str) -> list[Line]:
    """Lay out a label and a path or command as one unwrapped line.

    The terminal may fold the line, but copies it without a line break.
    """
    return [(*_padded_label(label), text)]


def labelled_rows(label: str, texts: Iterable[str], *, copyable: bool = False) -> list[Line]:
    """Lay out texts under one label, for a terminal or a pipe. Copyable texts are not wrapped."""
    lines: list[Line] = []
    for text in texts:
        if is_terminal():
            lines += copyable_line(label, text) if copyable else paragraph(label, text)
        else:
            row = label.ljust(PIPED_INDENT) + text
            lines += [(row,)] if copyable else piped_rows(row)
        label = ""
    return lines


def piped_rows(text: str) -> list[Line]:
    """Wrap a line of piped output to `PIPED_WIDTH`, and indent the further rows."""
    indent = " " * PIPED_INDENT
    rows = textwrap.wrap(
        escape_unprintable(text), PIPED_WIDTH, subsequent_indent=indent, break_on_hyphens=False
    )
    return [(row,) for row in rows]


def _padded_label(label: str | Styled) -> Line:
    return label, " " * max(1, INDENT - len(label if isinstance(label, str) else label.text))


def table_lines(
    rows: Sequence[Sequence[str]],
    piped_width: int | None = None,
    min_width: int = MIN_TEXT_WIDTH,
    *,
    wraps_names: bool = True,
) -> list[str]:
    """Lay out a table whose first column names the rows.

    On a terminal, cells are wrapped to fit, and columns that still do not fit form another table.
    Other output is fitted to `piped_width`, if that is set. Columns shrink to `min_width` first.
    Without `wraps_names`, a row's name stays whole, and gets its own line if it is too wide.
    """
    rows = [[escape_unprintable(cell) for cell in row] for row in rows]
    widths = [max(1, *map(len, column)) for column in zip(*rows, strict=True)]
    limit = terminal_size().columns if is_terminal() else piped_width
    while limit is not None and sum(widths) + 2 * (len(widths) - 1) > limit:
        if max(widths) <= min_width and len(widths) > 2:
            half = len(widths) // 2 + 1
            left, right = [row[:half] for row in rows], [[row[0], *row[half:]] for row in rows]
            lay_out = partial(table_lines, piped_width=piped_width, wraps_names=wraps_names)
            return [*lay_out(left), "", *lay_out(right)]
        if max(widths) == 1:
            break
        shrinks_names = not wraps_names and widths[0] > min_width
        widths[0 if shrinks_names else widths.index(max(widths))] -= 1
    lines = []
    for name, *cells in rows:
        has_own_line = not wraps_names and len(name.rstrip()) > widths[0]
        lines += [name.rstrip()] if has_own_line else []
        wrapped = map(textwrap.wrap, ["" if has_own_line else name, *cells], widths, strict=False)
        for line in zip_longest(*wrapped, fillvalue=""):
            lines.append("  ".join(map(str.ljust, line, widths, strict=False)).rstrip())
    return lines


def echo_table_note(text: str, indent: str = "") -> None:
    """Print prose that accompanies a table, wrapped to the terminal or to `PIPED_WIDTH`.

    A name in double quotes stays on one line.
    """
    width = min(MAX_WIDTH, terminal_size().columns) if is_terminal() else PIPED_WIDTH
    # Escaping has removed any other null character.
    joined = re.sub('"[^"]*"', lambda name: name[0].replace(" ", "\0"), escape_unprintable(text))
    width -= len(indent)
    for line in textwrap.wrap(joined, width, break_on_hyphens=False, break_long_words=False):
        echo(indent + line.replace("\0", " "))


def closing_block(
    verdict: str, subject: str, *reasons: str, colour: str | None = None
) -> list[Line]:
    """Return the block that ends a command's output: a horizontal rule, the verdict and why."""
    colour = colour or COLOUR.get(verdict, "red")
    rows = []
    for text in filter(None, (subject, *reasons)):
        whole = wrap_text(text, INDENT)
        rows += whole if len(whole) <= MAX_REASON_ROWS else [*whole[: MAX_REASON_ROWS - 1], "..."]
    rule = Styled("=" * min(MAX_WIDTH, terminal_size().columns), colour)
    return [(rule,), *paragraph(Styled(verdict, colour, bold=True), *rows)]


def show(*blocks: Iterable[Line]) -> None:
    """Print blocks of lines."""
    for block in blocks:
        for line in block:
            echo(*line)


def echo_prose(text: str, *, err: bool = False) -> None:
    """Print a message: wrapped at words on a terminal, and as one line elsewhere."""
    text = conceal(text)  # before wrapping can split a secret
    stream = sys.stderr if err else sys.stdout
    if not is_terminal(stream):
        echo(text, err=err)
        return
    # A command in backticks must stay on one line to be copied, so a placeholder hides its spaces
    # from the wrapping. The placeholder is a private-use character, which is one cell wide and
    # which `escape_unprintable` leaves unchanged.
    hidden, parts = "\ue000", text.split("`")
    if len(parts) % 2 and hidden not in text:
        parts[1::2] = [part.replace(" ", hidden) for part in parts[1::2]]
        rows = [row.replace(hidden, " ") for row in wrap_text("`".join(parts), stream=stream)]
    else:
        rows = wrap_text(text, stream=stream)
    for row in rows:
        echo(row, err=err)


class PipeSafeStream:
    """Wraps stdout or stderr, and ignores broken pipes, such as after `| head -1`.

    The command can then still write its files and return its exit code. Other write errors raise
    `HarnessError` if the stream has the command's result. On stderr, nothing could report them.
    """

    def __init__(self, stream: Any, *, has_result: bool = True) -> None:
        self._stream, self._has_result = stream, has_result

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._stream, name)
        # click writes to `buffer` directly if the stream's encoding is ASCII.
        return PipeSafeStream(found, has_result=self._has_result) if name == "buffer" else found

    def write(self, text: str) -> int:
        if text != "":  # click probes streams with an empty write, and ignores errors
            with self._ignore_broken_pipe():
                self._stream.write(text)
        return len(text)

    def flush(self) -> None:
        with self._ignore_broken_pipe():
            self._stream.flush()

    @contextmanager
    def _ignore_broken_pipe(self) -> Iterator[None]:
        try:
            yield
        except OSError as e:
            # Redirect to /dev/null, so that later writes and the flush at exit do not fail again.
            os.dup2(os.open(os.devnull, os.O_WRONLY), self._stream.fileno())
            if self._has_result and not isinstance(e, BrokenPipeError):
                raise HarnessError(f"cannot write to standard output: {e.strerror}") from e

"""Control characters in untrusted text are escaped before the text is printed."""

import ast
import json
import os
import pty
import re
import select
import subprocess
import sys
import unicodedata
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.printing import Styled, command_line, echo_data, escape_unprintable, format_safe_line
from harness.report.template import rendered
from tests.conftest import ROOT

# Matches text that a CI system would interpret as a command in its log.
OBEYED = re.compile(r"^\s*::[a-z-]+|##(vso|teamcity)?\[", re.I)
# ANSI colour and style codes.
CODES = re.compile(r"\x1b\[[\d;]*m")
PIECES = ("::error::", "::", "##[", "#", "[", "##vso[", "\n", "\r", " ", "\x1b[8m", "\x9b",
          "\u202e", "\u2028", "\udcff", "a", "é", "日", "👩‍👩‍👧")  # fmt: skip
TEXTS = st.lists(st.sampled_from(PIECES) | st.characters(), max_size=8).map("".join)


@pytest.mark.slow
@given(st.lists(st.builds(Styled, TEXTS, st.sampled_from([None, "red"])) | TEXTS, max_size=3))
def test_printed_line_has_no_control_characters(parts: list[str | Styled]) -> None:
    line = CODES.sub("", format_safe_line(*parts))
    assert len(line.splitlines()) <= 1
    assert not {unicodedata.category(each) for each in line} & {"Cc", "Cs", "Zl", "Zp"}
    assert not {unicodedata.bidirectional(each) for each in line} & {"RLO", "LRO", "RLI", "LRI"}
    assert len(parts) > 1 or not OBEYED.search(line)
    line.encode()


@pytest.mark.parametrize(
    "text",
    [
        "é",
        "日本語",
        "👩‍👩‍👧 🏳️‍🌈",
        "می‌خواهم",
        r"C:\new\table",
        "http://[::1]:8080/",
        "a::b",
        "# [x]",
    ],
)
def test_ordinary_text_is_unchanged(text: str) -> None:
    assert format_safe_line(text) == text


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("1\nvalid", r"1\nvalid"),
        ("\x1b]0;title\x07", r"\x1b]0;title\x07"),
        ("\u202eabc", r"\u202eabc"),
        (os.fsdecode(b"caf\xe9"), r"caf\xe9"),
        ("\t\x7f\x9b", r"\t\x7f\x9b"),
    ],
)
def test_invisible_characters_are_escaped(text: str, shown: str) -> None:
    assert escape_unprintable(text) == shown


def test_a_printed_command_can_be_pasted() -> None:
    arguments = [
        "a b",
        "it's",
        "a\n::error::",
        "it's\x1b[8m\\n",
        "\u202eé",
        os.fsdecode(b"caf\xe9\n"),
    ]
    line = command_line(["printf", r"%s\0", *arguments])
    assert format_safe_line(line) == line
    env = {**os.environ, "LC_ALL": "C.UTF-8"}
    done = subprocess.run(["bash", "-c", line], capture_output=True, env=env, check=True)
    assert [os.fsdecode(word) for word in done.stdout.split(b"\0")] == [*arguments, ""]


@pytest.mark.slow
@given(TEXTS)
def test_json_keeps_its_values(text: str) -> None:
    printed: list[str] = []
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr("click.echo", printed.append)
        echo_data(json.dumps([text], ensure_ascii=False))
    assert json.loads(printed[0]) == [text]
    assert format_safe_line(printed[0]) == printed[0]


def test_pages_make_bidi_marks_visible(tmp_path: Path) -> None:
    (tmp_path / "page").write_text("<b>{{ value }}</b>")
    page = rendered(tmp_path / "page", value="a\u202e<\n\x1b")
    assert page == "<b>a\\u202e&lt;\n\\x1b</b>"


RAW_PRINT_FUNCTIONS = (
    "print",
    "click.echo",
    "click.secho",
    "click.style",
    "sys.stdout.write",
    "sys.stderr.write",
)


def test_source_prints_only_through_echo() -> None:
    """Messages between the processes of the harness are exempt."""
    exempt_files = {
        "harness/host.py",
        "harness/environments/fault_proxy/server.py",
        "harness/environments/guard.py",
        "harness/environments/embedded.py",
        "harness/__main__.py",
        "harness/printing.py",
        "harness/environments/network/delay_line.py",
    }
    # implements the progress line and the output stream
    output_files = {"harness/cli/output/text.py"}
    for path in [*ROOT.glob("harness/**/*.py"), *ROOT.glob("targets/**/*.py")]:
        text = path.read_text()
        if str(path.relative_to(ROOT)) in exempt_files | output_files:
            continue
        if not any(f"{name}(" in text for name in RAW_PRINT_FUNCTIONS):
            continue
        for node in ast.walk(ast.parse(text)):
            called = ast.unparse(node.func) if isinstance(node, ast.Call) else ""
            assert called not in RAW_PRINT_FUNCTIONS, f"{path}:{node.lineno}"


PROGRESS_LINE_PROGRAM = """
import time
from harness.cli.output.text import LiveLine
from harness.printing import echo
with LiveLine() as say:
    say("a long line of progress " * 20)
    say("by a \\x1b[8mserver\\n::error::")
    say("a warning\\n")
    say("short")
echo("the verdict")
"""


def run_on_terminal(program: str, folder: Path, **env: str) -> str:
    """Run Python source on a pseudo-terminal of 80 columns, and return its raw output."""
    controller, terminal = pty.openpty()
    argv = [sys.executable, "-c", program]
    process = subprocess.Popen(
        argv,
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
        cwd=folder,
        env={**os.environ, "TERM": "xterm", "COLUMNS": "80", **env},
    )
    os.close(terminal)
    written = b""
    while select.select([controller], [], [], 60)[0]:
        try:
            written += os.read(controller, 65536)
        except OSError:  # the program has closed its side of the terminal
            break
    os.close(controller)
    assert process.wait(60) == 0, written.decode()
    return written.decode()


def render_terminal_rows(written: str) -> list[str]:
    """Return the rows that a terminal of 80 columns shows for this output.

    Only the escape codes of the progress line are supported.
    """
    shown = [""]
    for piece in re.findall(r"\r\n|\r\x1b\[2K|[^\r]+", written):
        if piece == "\r\n":
            shown.append("")
        elif piece.startswith("\r"):
            shown[-1] = ""
        else:
            assert "\x1b" not in piece
            shown += [piece[i : i + 80] for i in range(0, len(piece), 80)]
            shown[-2:] = ["".join(shown[-2:])] if len(piece) < 80 else shown[-2:]
    return shown


def test_progress_line_is_escaped_and_fits_in_one_row(tmp_path: Path) -> None:
    written = run_on_terminal(PROGRESS_LINE_PROGRAM, tmp_path)
    assert render_terminal_rows(written) == ["a warning", "the verdict", ""]
    assert r"by a \x1b[8mserver\n::error::" in written


@pytest.mark.real
@pytest.mark.parametrize("env", [{}, {"NO_COLOR": "1"}])
def test_the_progress_line_is_erased_with_colours_and_without(tmp_path: Path, env) -> None:
    arguments = "run --target redis-model --env simulated --time-limit 1 --seed 1 --results ."
    program = f"from harness.cli import run_command; run_command({arguments.split()})"
    written = run_on_terminal(program, tmp_path, **env)
    assert written.startswith("\r\x1b[2Kstarting 3 nodes")
    assert bool(CODES.search(written)) == (not env)
    shown = render_terminal_rows(CODES.sub("", written))
    assert shown[0].startswith("valid  redis-model register")
    assert [row for row in shown if row][-1].startswith("passed (exit code 0): valid")

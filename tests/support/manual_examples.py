"""Extracts the examples that tests execute from the manual."""

import re
import shlex
from pathlib import Path

from tests.repository import pages

ROOT = Path(__file__).resolve().parents[2]
# Tests execute every Python block of these pages.
EXECUTED = {
    "checking.md",
    "drivers.md",
    "extending.md",
    "hunting.md",
    "library.md",
    "results.md",
    "simulation.md",
}


def documented_commands(section: str) -> list[list[str]]:
    """Return the commands of the first block of a section of docs/reference/environments.md."""
    _, heading, text = (
        (ROOT / "docs/reference/environments.md").read_text().partition(f"\n### {section}\n")
    )
    assert heading, section
    block = re.search(r"```sh\n(.*?)```", text, re.DOTALL)
    return [shlex.split(line) for line in block[1].splitlines()]


def python_blocks(name: str) -> list[str]:
    """Return the Python blocks of a page, except for the copies of files in tests/extensions."""
    assert name in EXECUTED
    (page,) = (each for each in pages.PAGES if each.endswith(f"/{name}"))
    return [
        block.apply_replacements(block.text)
        for block in pages.blocks(page)
        if block.language == "python" and not block.values("generated")
    ]


def documented_file(page: str, name: str) -> str:
    """Return the text that a page tells the reader to save under a name."""
    (text,) = (block.text for block in pages.blocks(page) if block.values("file") == [name])
    return text

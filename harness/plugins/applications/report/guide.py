"""Quotes a section of the manual in a report.

A report opens offline and on other machines, and the manual has no public address. A finding
therefore links to a copy of its section in the report.
"""

import re
from typing import Final

from harness.manual import find_page
from harness.report.data import Block, GuideSection

_REFERENCE: Final = re.compile(r"docs/([a-z/-]+\.md)#([a-z0-9-]+)")
_HEADING: Final = re.compile(r"(#+) (.*)")
_BLOCK: Final = re.compile(r"^```[^\n]*\n(.*?)^```$|((?:^(?!```)[^\n]+\n?)+)", re.M | re.S)


def read_section(reference: str) -> GuideSection | None:
    """Return the section that `reference` names; None if this installation lacks it."""
    parts = _REFERENCE.fullmatch(reference)
    page = find_page(f"docs/{parts[1]}") if parts else None
    if parts is None or page is None:
        return None
    title, level = "", 0
    blocks: list[Block] = []
    for found in _BLOCK.finditer(page.read_text(encoding="utf-8")):
        heading = _HEADING.match(found[2] or "")
        if heading and title and len(heading[1]) <= level:
            break
        if title:
            blocks += [Block(found[1], True)] if found[2] is None else _text_blocks(found[2])
        elif heading and _anchor(heading[2]) == parts[2]:
            title, level = heading[2].replace("`", ""), len(heading[1])
    return GuideSection(reference=reference, title=title, blocks=blocks) if title else None


def _anchor(heading: str) -> str:
    return re.sub(r"[^a-z0-9 -]", "", heading.lower()).replace(" ", "-")


def _cells(row: str) -> list[str]:
    return [cell.strip().replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", row)[1:-1]]


def _text_blocks(markdown: str) -> list[Block]:
    """Convert a paragraph, list or table to blocks without comments, emphasis and links."""
    text = re.sub(r"<!--.*?-->|\*\*|^#+ ", "", markdown, flags=re.S)
    text = re.sub(r"\[([^\]]+)\]\([^)]*\)", r"\1", text).strip()
    if text.startswith("|"):
        header, _, *body = text.splitlines()
        return [Block("", rows=[_cells(line) for line in (header, *body)])]
    items = re.split(r"\n(?=- |\d+\. )", text)
    return [Block(" ".join(item.split())) for item in items if item]

"""Finds the pages of the manual that messages cite.

A message cites a page as in "see docs/guides/ci.md". Stored results keep that form, because they
move between machines. The terminal shows the path of the installed page instead.
"""

import re
from pathlib import Path
from typing import Final

from harness.printing import display_path

_PACKAGE: Final = Path(__file__).parent
_FOLDERS: Final = (_PACKAGE / "docs", _PACKAGE.parent / "docs")  # a wheel, a source tree
CITATION: Final = r"docs/[a-z0-9/-]+\.md"


def manual_folder() -> Path:
    return next(filter(Path.is_dir, _FOLDERS), _FOLDERS[0])


def find_page(citation: str) -> Path | None:
    """Return the file of a cited page, even if it has since moved into a subfolder."""
    if not re.fullmatch(CITATION, citation):
        return None
    found = manual_folder().rglob(citation.removeprefix("docs").lstrip("/"))
    return min(found, key=lambda page: len(page.parts), default=None)


def with_installed_pages(text: str) -> str:
    """Replace each citation in a message with the path of the installed page."""

    def locate(citation: re.Match[str]) -> str:
        page = find_page(citation[0])
        return citation[0] if page is None else display_path(page)

    # Without the preceding "see" or parenthesis, the text may name one of the user's own files.
    return re.sub(rf"(?:(?<=[Ss]ee )|(?<=\()){CITATION}", locate, text) if "docs/" in text else text

"""The Sphinx configuration: `python -m sphinx -W docs build/site` also checks the links."""

import re

from sphinx.application import Sphinx

project = "harness"
extensions = ["myst_parser"]
exclude_patterns = ["scripts"]
myst_heading_anchors = 4
html_theme = "furo"
html_title = "harness"
html_copy_source = False

LINK_OUTSIDE_DOCS = re.compile(r"\[([^]]+)\]\(\.\./\.\./[^)]+\)")


def setup(app: Sphinx) -> None:
    """Replace links to repository files outside docs/ by their text."""

    def strip_outside_links(app: Sphinx, name: str, source: list[str]) -> None:
        source[0] = LINK_OUTSIDE_DOCS.sub(r"\1", source[0])

    app.connect("source-read", strip_outside_links)

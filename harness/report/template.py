"""HTML pages from templates; all data is escaped.

A page says everything in words and still pictures; the viewer, a script of ours, brings them to
life. It is the only script that runs: the page names its hash in a policy of its own, so whatever a
history contains stays text even where it was not escaped.
"""

from __future__ import annotations

import base64
import functools
import hashlib
from pathlib import Path
from typing import Any, Final

import jinja2
import msgspec
from markupsafe import Markup

from harness.printing import as_shown
from harness.violations.titles import title

TEMPLATES: Final = Path(__file__).with_name("templates")
VIEWER: Final = Path(__file__).with_name("viewer")
SCRIPTS: Final = (
    "page", "address", "copy", "operations", "points", "words", "rows", "axis", "selection", "logs",
    "table", "witness", "lists", "live",
)  # fmt: skip


def rendered(
    template: Path,
    *,
    document: msgspec.Struct | None = None,
    connect: str = "'none'",
    **data: Any,
) -> str:
    """Render a template with `data`, the common style and the viewer. `document`: what the viewer
    shows. `connect`: whom it may ask for more."""
    return _templates(template.parent).get_template(template.name).render(
        style=_style(), script=Markup(viewer()), policy=policy(connect),
        document="" if document is None else _inert(msgspec.json.encode(document)), **data,
    )  # fmt: skip


def part(template: Path, **data: Any) -> str:
    """Render a template that is a part of pages."""
    return _templates(template.parent).get_template(template.name).render(**data)


@functools.cache
def viewer() -> str:
    """Return the script of all pages."""
    parts = [(VIEWER / f"{name}.js").read_text(encoding="utf-8") for name in SCRIPTS]
    return "\n".join([*parts, "start();"])


@functools.cache
def policy(connect: str = "'none'") -> str:
    """Return what a page may do: run the viewer, and ask nobody but `connect`."""
    digest = base64.b64encode(hashlib.sha256(viewer().encode()).digest()).decode()
    return (
        f"default-src 'none'; script-src 'sha256-{digest}'; style-src 'unsafe-inline'; "
        f"img-src data:; connect-src {connect}; base-uri 'none'; form-action 'self'"
    )


@functools.cache
def _style() -> Markup:
    files = [TEMPLATES / "page.css", *sorted(VIEWER.glob("*.css"))]
    return Markup("\n".join(file.read_text(encoding="utf-8") for file in files))


def _inert(json: bytes) -> Markup:
    """Return JSON such that no text in it is markup."""
    return Markup(json.replace(b"<", b"\\u003c").replace(b"&", b"\\u0026").decode())


@functools.cache
def _templates(folder: Path) -> jinja2.Environment:
    """Return the templates of a folder, which are compiled once."""
    environment = jinja2.Environment(
        autoescape=True, undefined=jinja2.StrictUndefined, trim_blocks=True, lstrip_blocks=True,
        loader=jinja2.FileSystemLoader([folder, TEMPLATES]), finalize=_shown,
    )  # fmt: skip
    environment.filters["check_title"] = title
    return environment


def _shown(value: Any) -> Any:
    """Return texts such that each character can be seen: autoescape leaves marks of direction, by
    which a value would turn what stands beside it."""
    return "\n".join(map(as_shown, value.split("\n"))) if type(value) is str else value

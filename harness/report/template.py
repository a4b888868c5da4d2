"""Renders HTML pages from templates, with all data escaped.

A page is complete as text and static drawings; its JavaScript, the viewer, makes it interactive.
The page's Content Security Policy allows only that script, by its hash, so the content of a history
cannot run as code even if it were not escaped.
"""

import base64
import functools
import hashlib
from pathlib import Path
from typing import Any, Final

import jinja2
import msgspec
from markupsafe import Markup

from harness.inputs.known_secrets import conceal_json
from harness.printing import escape_unprintable
from harness.report.run_labels import label_of, needs_reason, overrides_verdict, tone_of
from harness.report.template_cache import TemplateCache
from harness.violations.harm import harm_label
from harness.violations.titles import title

TEMPLATES: Final = Path(__file__).with_name("templates")
VIEWER: Final = Path(__file__).with_name("viewer")
# The files in viewer/, in the order in which they are concatenated into one script.
SCRIPTS: Final = (
    "page",
    "address",
    "jump",
    "copy",
    "operations",
    "points",
    "words",
    "rows",
    "axis",
    "selection",
    "search",
    "logs",
    "table",
    "witness",
    "lists",
    "live",
)


def rendered(
    template: Path,
    *,
    document: msgspec.Struct | None = None,
    connect: str = "'none'",
    **data: Any,
) -> str:
    """Render a page with `data`, the shared style sheet and the shared script.

    Args:
        document: The data to embed for that script.
        connect: The `connect-src` of the page's Content Security Policy.
    """
    return (
        _jinja_environment(template.parent)
        .get_template(template.name)
        .render(
            style=_style_sheet(),
            script=Markup(viewer()),
            policy=policy(connect),
            document="" if document is None else _embeddable_json(msgspec.json.encode(document)),
            **data,
        )
    )


def render_fragment(template: Path, **data: Any) -> str:
    """Render an HTML fragment, without the style sheet and the script of a whole page."""
    return _jinja_environment(template.parent).get_template(template.name).render(**data)


@functools.cache
def viewer() -> str:
    """Return the JavaScript that makes pages interactive, which all pages share."""
    parts = [(VIEWER / f"{name}.js").read_text(encoding="utf-8") for name in SCRIPTS]
    return "\n".join([*parts, "start();"])


@functools.cache
def policy(connect: str = "'none'") -> str:
    """Return the Content Security Policy: only our script, connecting only to `connect`."""
    digest = base64.b64encode(hashlib.sha256(viewer().encode()).digest()).decode()
    return (
        f"default-src 'none'; script-src 'sha256-{digest}'; style-src 'unsafe-inline'; "
        f"img-src data:; connect-src {connect}; base-uri 'none'; form-action 'self'"
    )


@functools.cache
def _style_sheet() -> Markup:
    files = [TEMPLATES / "page.css", *sorted(VIEWER.glob("*.css"))]
    return Markup("\n".join(file.read_text(encoding="utf-8") for file in files))


def _embeddable_json(json: bytes) -> Markup:
    """Escape JSON so that it can be embedded in HTML without being parsed as markup."""
    json = conceal_json(json)
    return Markup(json.replace(b"<", b"\\u003c").replace(b"&", b"\\u0026").decode())


@functools.cache
def _jinja_environment(folder: Path) -> jinja2.Environment:
    """Return the Jinja environment for a folder, cached so that templates compile once."""
    environment = jinja2.Environment(
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        loader=jinja2.FileSystemLoader([folder, TEMPLATES]),
        finalize=_make_visible,
        bytecode_cache=TemplateCache(Path(__file__)),
    )
    environment.filters["check_title"] = title
    environment.filters["harm_label"] = harm_label
    environment.filters["label"] = label_of
    environment.filters["tone"] = tone_of
    environment.tests["overridden"] = overrides_verdict
    environment.tests["in_need_of_reason"] = needs_reason
    return environment


def _make_visible(value: Any) -> Any:
    """Replace unprintable characters in a string with escape sequences.

    Jinja's autoescaping keeps bidirectional control characters, with which a value could reverse
    the text next to it.
    """
    return "\n".join(map(escape_unprintable, value.split("\n"))) if type(value) is str else value

"""On Python 3.15, defers the imports of the commands that simulate nothing (PEP 810).

Other commands import eagerly: the simulator replaces the clock and the random generators, and a
module that it first imported would keep the replacements.

Only the harness's own modules and the standard library defer their imports. The modules of users
and of other libraries may rely on an import's side effects or on its `ImportError`.
"""

import sys
from collections.abc import Sequence
from importlib.util import find_spec
from typing import Final

from harness.inputs.search_path import HARNESS_PACKAGES

LAZY_COMMANDS: Final = frozenset({"check", "compare", "export", "help", "list", "report"})
HELP_OPTIONS: Final = frozenset({"-h", "--help"})
# Deferred imports would count against these limits of a check, and so could change its verdict.
LIMIT_OPTIONS: Final = ("--time-limit", "--seconds", "--memory")
# The required libraries that are worth deferring. Optional libraries are never deferred.
LIBRARIES: Final = frozenset(
    {"anycrc", "cryptography", "docker", "greenlet", "jinja2", "lupa", "markupsafe", "msgspec"}
    | {"networkx", "redis", "requests", "sortedcontainers", "xxhash", "yaml"}
)
_IMPORTERS: Final = sys.stdlib_module_names.union(HARNESS_PACKAGES)
# Dataclasses and structs look up `ClassVar` and `InitVar` in a module's dictionary, where they
# would find a placeholder.
_DEFERRED: Final = (_IMPORTERS | LIBRARIES) - {"dataclasses", "typing"}


def may_import_lazily(arguments: Sequence[str]) -> bool:
    """Return whether a command line certainly simulates nothing and limits no check."""
    command, *rest = arguments or ["help"]
    if command in LAZY_COMMANDS:
        return not any(each.startswith(LIMIT_OPTIONS) for each in rest)
    # After another option, --help may be that option's value.
    return command in HELP_OPTIONS or (bool(rest) and HELP_OPTIONS.issuperset(rest))


def import_lazily() -> None:
    """Defer all further imports until their first use, if this Python can.

    An incomplete installation stays eager, because `registry` recognizes the parts that are
    unavailable by their `ImportError`.
    """
    if sys.version_info >= (3, 15) and all(map(find_spec, ("harness.redis", *LIBRARIES))):
        sys.set_lazy_imports_filter(_is_deferred)
        sys.set_lazy_imports("all")


def _is_deferred(importer: str | None, module: str, names: object) -> bool:
    """The filter also governs the standard library's explicit lazy imports."""
    is_ours = (importer or "").partition(".")[0] in _IMPORTERS
    return is_ours and module.partition(".")[0] in _DEFERRED

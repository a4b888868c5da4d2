"""Turns descriptions of a wrong state into a cause that is equal for all runs with one bug."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from harness.history.crash_reports import normalize_log_line
from harness.history.recorded import Recorded

_ADDRESS: Final = re.compile(r"(?:[\w.-]+|\[[\w:]+\]):\d{2,5}\b")
_SEVERAL_NODES: Final = re.compile(r"a node(?:, a node)* and a node")
# A log or a reply varies between runs. The check `crashes` has the cause of an exit.
_QUOTATION: Final = re.compile(r"(?:(?<= exited): |; last error: ).*", re.DOTALL)


def general_cause(descriptions: Iterable[str], recorded: Recorded) -> str:
    """Return the distinct descriptions, without the names of nodes, addresses and other numbers."""
    nodes = recorded.record.nodes if recorded.record else ()
    return "; ".join(sorted({_generalize(each, nodes) for each in descriptions}))


def _generalize(description: str, nodes: Iterable[str]) -> str:
    text = _ADDRESS.sub("an address", _QUOTATION.sub("", description))
    for node in nodes:
        text = re.sub(rf"(?<![\w-]){re.escape(node)}(?![\w-])", "a node", text)
    return normalize_log_line(_SEVERAL_NODES.sub("several nodes", text))

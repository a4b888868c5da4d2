"""Turns the description of a wrong state into a cause that is equal for all runs with one bug."""

from __future__ import annotations

import re
from typing import Final

from harness.history.crash_reports import normalize_log_line
from harness.history.recorded import Recorded

_ADDRESS: Final = re.compile(r"(?:[\w.-]+|\[[\w:]+\]):\d{2,5}\b")
_SEVERAL_NODES: Final = re.compile(r"a node(?:, a node)* and a node")
_LOG_OF_EXIT: Final = re.compile(
    r"(?<= exited): .*", re.DOTALL
)  # the check `crashes` has its cause


def general_cause(description: str, recorded: Recorded) -> str:
    """Return a description without the names of nodes, addresses and other numbers."""
    text = _ADDRESS.sub("an address", _LOG_OF_EXIT.sub("", description))
    for node in recorded.record.nodes if recorded.record else ():
        text = re.sub(rf"(?<![\w-]){re.escape(node)}(?![\w-])", "a node", text)
    return normalize_log_line(_SEVERAL_NODES.sub("several nodes", text))

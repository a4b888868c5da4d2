"""Turns descriptions of a wrong state into a cause that is equal for all runs with one bug."""

import re
from collections.abc import Iterable
from typing import Final

from harness.history.recorded import Recorded
from harness.history.server_logs.crash_reports import normalize_log_line

_ADDRESS: Final = re.compile(r"(?:[\w.-]+|\[[\w:]+\]):\d{2,5}\b")
_SEVERAL_NODES: Final = re.compile(r"a node(?:, a node)* and a node")
# The last lines of a log change with the number of restarts. The check `crashes` has the cause.
_END_OF_LOG: Final = re.compile(r"((?<= exited)|; the log of \S+ ends with): .*", re.DOTALL)
# Only the first word of a reply, such as an error's code, is the same in every run.
_LAST_ERROR: Final = re.compile(r"; last error: (\S*).*", re.DOTALL)


def general_cause(descriptions: Iterable[str], recorded: Recorded) -> str:
    """Return the distinct descriptions, without the names of nodes, addresses and other numbers."""
    nodes = recorded.record.nodes if recorded.record else ()
    return "; ".join(sorted({_generalize(each, nodes) for each in descriptions}))


def _generalize(description: str, nodes: Iterable[str]) -> str:
    text = _LAST_ERROR.sub(r" (\1)", _END_OF_LOG.sub("", description))
    text = _ADDRESS.sub("an address", text)
    for node in nodes:
        text = re.sub(rf"(?<![\w-]){re.escape(node)}(?![\w-])", "a node", text)
    return normalize_log_line(_SEVERAL_NODES.sub("several nodes", text))

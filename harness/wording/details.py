"""Formats the details of events as text."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from harness.history.results import Scope


def timestamp_decimals(times: Iterable[int]) -> int:
    """Return how many decimals are needed to tell timestamps apart when printed in seconds.

    `times` are in ns. The result is at least 3. Beyond 3, it resolves no more than about a
    thousandth of the range of the times.
    """
    distinct = set(times)
    span = max(distinct, default=0) - min(distinct, default=0)
    max_decimals = min(9, max(3, 13 - len(str(span))))
    sufficient = (
        d
        for d in range(3, max_decimals)
        if len({t // 10 ** (9 - d) for t in distinct}) == len(distinct)
    )
    return next(sufficient, max_decimals if span else 3)


def label_faults(faults: str, tested: Scope | None) -> str:
    """Append `(clients only)` to the name of each fault that affected only client links."""
    coverage_by_fault = {} if tested is None else tested.faults
    clients_only = {
        name
        for name, coverage in coverage_by_fault.items()
        if coverage.only_clients and "client" not in name
    }
    return ",".join(
        f"{text} (clients only)" if re.sub(r":[\w-]+=.*", "", text) in clients_only else text
        for text in faults.split(",")
    )


def format_details(details: Mapping[str, Any]) -> str:
    """Return the details of an event as `node n1, ms 20`, without those that are None or empty."""
    return ", ".join(
        format_grudge(value)
        if name == "grudge"
        else f"{name.replace('_', ' ')} {format_plain_value(value)}"
        for name, value in details.items()
        if value is not None and value != ""
    )


def format_grudge(grudge: Mapping[str, Sequence[str]]) -> str:
    """Format the links that a partition blocks.

    `n1 | n2 n3` means both directions. `n1 > n2 n3` means only the traffic from n1 to n2 and n3.
    """
    groups: dict[str, list[str]] = {}
    for sink, sources in grudge.items():
        if sources:
            groups.setdefault(" ".join(sources), []).append(sink)
    flows = {(sources, " ".join(sinks)) for sources, sinks in groups.items()}
    return "cut " + ", ".join(
        f"{a} | {b}" if (b, a) in flows else f"{a} > {b}"
        for a, b in sorted(flows)
        if a < b or (b, a) not in flows
    )


def format_plain_value(value: Any) -> str:
    """Return JSON data as text without brackets."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        return "; ".join(f"{k}: {format_plain_value(v)}" for k, v in value.items()) or "nothing"
    if isinstance(value, list):
        return " ".join(str(v) for v in value) or "none"
    return str(value)

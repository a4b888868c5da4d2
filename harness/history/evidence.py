"""Reads the fields of a check's evidence that outputs look for in every check.

A user's check may store any JSON under the same names. Such a value stays in results.json, and the
outputs treat it as absent.
"""

from collections.abc import Mapping
from typing import Any

import msgspec


def conforming[T](evidence: Mapping[str, Any], name: str, layout: type[T]) -> T | None:
    """Return a field converted to `layout`; None if it is missing or has another layout."""
    try:
        return msgspec.convert(evidence[name], layout) if name in evidence else None
    except msgspec.ValidationError:
        return None

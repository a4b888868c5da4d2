"""The table `[database]` of a test file, which describes a cluster."""

from __future__ import annotations

import msgspec


class Description(msgspec.Struct, frozen=True, kw_only=True):
    """How to start a database."""

    start: tuple[str, ...]

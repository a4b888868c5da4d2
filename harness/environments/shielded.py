"""Protects steps such as cleanup from cancellation by Ctrl-C."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any


async def shielded(step: Coroutine[Any, Any, None]) -> None:
    """Run `step` to completion. If the caller is cancelled, defer the cancellation."""
    task = asyncio.ensure_future(step)
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        await task
        raise

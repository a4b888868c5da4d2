"""Estimates the size of a key, because work on a big key blocks the event loop."""

from __future__ import annotations

from targets.engine.protocol import CostEstimatingEngine, Engine


def estimate_elements(engine: Engine, key: bytes) -> int:
    """Estimate a key's number of elements; 1 if the engine provides no estimates."""
    unlink = engine.commands.get(b"UNLINK")
    if unlink is None or not isinstance(engine, CostEstimatingEngine):
        return 1
    return engine.work((b"UNLINK", key), unlink)

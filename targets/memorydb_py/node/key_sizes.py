"""Estimates the size of a key, because work on a big key blocks the event loop."""

from __future__ import annotations

from targets.engine.protocol import CostEstimatingEngine, Engine


def estimate_elements(engine: Engine, key: bytes, command: bytes = b"DUMP") -> int:
    """Estimate the work of `command` on a key; 1 if the engine provides no estimates."""
    spec = engine.commands.get(command)
    if spec is None or not isinstance(engine, CostEstimatingEngine):
        return 1
    return engine.work((command, key), spec)

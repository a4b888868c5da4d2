"""Estimates the size of a key, because work on a big key blocks the event loop."""

from typing import Final

from harness.redis.resp import Command, Error
from targets.engine.parsing import integer
from targets.engine.protocol import CostEstimatingEngine, Engine

_EXPIRE_UNITS_MS: Final = {"EXPIRE": 1000, "EXPIREAT": 1000, "PEXPIRE": 1, "PEXPIREAT": 1}


def estimate_elements(engine: Engine, key: bytes, command: bytes = b"DUMP") -> int:
    """Estimate the work of `command` on a key; 1 if the engine provides no estimates."""
    spec = engine.commands.get(command)
    if spec is None or not isinstance(engine, CostEstimatingEngine):
        return 1
    return engine.work((command, key), spec)


def may_expire(engine: Engine, key: bytes, name: str, command: Command, now_ms: int) -> bool:
    """Return whether a command may delete its `key` by lazy expiry, or by a TTL that has passed."""
    soon_ms = now_ms + 20  # the command reads the clock again when it executes
    if engine.keys.is_expired(key, soon_ms):
        return True
    if name not in _EXPIRE_UNITS_MS:
        return False
    try:
        amount_ms = integer(command[2]) * _EXPIRE_UNITS_MS[name]
    except Error:
        return False
    return amount_ms + (0 if name.endswith("AT") else now_ms) <= soon_ms

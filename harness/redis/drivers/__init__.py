"""Drivers: programs that perform commands through a client library, as it is.

They speak the line protocol of docs/drivers.md, which programs of the user's speak, too. They
import nothing of the harness, so that they run with the user's own version of the library.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

_HERE: Final = Path(__file__).parent
_PYTHON: Final = sys.executable, str(_HERE / "python.py")
_NODE: Final = "node", str(_HERE / "node.mjs")

BUILT_IN: Final[Mapping[str, Sequence[str]]] = {
    "redis-py": (*_PYTHON, "redis-py"),
    "valkey-glide": (*_PYTHON, "valkey-glide"),
    "ioredis": (*_NODE, "ioredis"),
    "node-redis": (*_NODE, "node-redis"),
}


def command_of(driver: str) -> str:
    """Return the command that starts a driver, given as `--driver`."""
    return shlex.join(BUILT_IN[driver]) if driver in BUILT_IN else driver

"""Drivers: programs that send commands through an unmodified client library.

They use the protocol in docs/reference/driver-protocol.md, as a user's driver does. They import
nothing from the harness, so that they can run with the user's version of the library.
"""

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
    "redis-py-url": (*_PYTHON, "redis-py-url"),
    "valkey-glide": (*_PYTHON, "valkey-glide"),
    "ioredis": (*_NODE, "ioredis"),
    "node-redis": (*_NODE, "node-redis"),
}


def command_of(driver: str) -> str:
    """Return the shell command for a value of `--driver`."""
    return shlex.join(BUILT_IN[driver]) if driver in BUILT_IN else driver

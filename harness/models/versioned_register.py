"""A register with a version, as in the key-value server of the MIT 6.5840 labs."""

from collections.abc import Hashable
from typing import Any

from harness.models.base import INCONSISTENT, require_list, require_number, unknown_operation
from harness.models.signatures import VERSIONED, Signatures


class VersionedRegister:
    """A register whose writes name the version that they expect. `write (version, v)` succeeds
    only if version is the current one, or None, and increments the version. `read` returns v or
    (v, version). The version starts at 0, and the value as None, or `initial`."""

    signatures: Signatures = VERSIONED
    recurs = False
    beyond = ()  # `--model all` cannot tell these pairs from the values of a plain register

    def __init__(self, initial: Hashable = None) -> None:
        self._initial = initial

    def init(self) -> tuple[Hashable, int]:
        return self._initial, 0

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        current, version = state
        if f == "write":
            require_list(value, "[expected version, value]", 2)
            return (value[1], version + 1) if _matches(value[0], version) else INCONSISTENT
        if f != "read":
            raise unknown_operation("versioned-register", f, "read and write")
        if not known:
            return state
        pair = value if isinstance(value, tuple) else (value, None)
        require_list(pair, "a value, or [value, version]", 2)
        is_absent = state == (None, 0) and pair[0] == ""  # Go's zero value
        is_legal = _matches(pair[1], version) and (is_absent or pair[0] == current)
        return state if is_legal else INCONSISTENT

    def reads(self, f: str, value: Any) -> bool:
        return f == "read"


def _matches(stated: Any, version: int) -> bool:
    if stated is None:
        return True
    require_number(stated, "version")
    return bool(stated == version)

"""Registers: a value that is read, written, and compared and set, and that may expire."""

from collections.abc import Hashable, Mapping
from typing import Any, Final

from harness.history.columns import DIFFERED, Marker
from harness.models.base import (
    ANY,
    BOUND,
    CAS,
    INCONSISTENT,
    KEEP,
    READ,
    REMOVED,
    WRITE,
    AllBut,
    unknown_operation,
)
from harness.models.signatures import CONVENTIONAL, OBSERVES, RETURNS, STORES, Signatures


class Register:
    """A read/write register that holds a single value. Operations: `write v` and `read v`. The
    initial value is None, or `initial`."""

    signatures: Signatures = {"write": STORES, "read": OBSERVES}
    recurs = True
    roles: Mapping[str, int] = {"read": READ, "write": WRITE}

    def __init__(self, initial: Hashable = None) -> None:
        self._initial = initial

    def init(self) -> Hashable:
        return self._initial

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        requires, installs = self.versions(f, value, known)
        if isinstance(requires, AllBut):
            return INCONSISTENT if state == requires.state else state
        if requires is not ANY and requires != state:
            return INCONSISTENT
        return state if installs is KEEP else installs

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]:
        if f == "read":
            return (value if known else ANY), KEEP
        if f == "write":
            return ANY, value
        raise unknown_operation("register", f, "read and write")

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        return frozenset({value}) if value is not None else frozenset()

    def forget(self, f: str, value: Any, known: bool) -> Any:
        return value

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        return REMOVED if value in dropped else value


class CasRegister(Register):
    """A register that also supports compare-and-set. `cas` (or `cas-watch`) is invoked with (old,
    new), and completes with (old, new) if it wrote new, or with (old, new, seen). In the second
    form it writes new if seen equals old; otherwise it only observes seen. If seen is DIFFERED
    (from `harness.history.columns`), it observes only that the value was not old."""

    signatures: Signatures = {**Register.signatures, "cas": CONVENTIONAL["cas"]}
    beyond = ("cas", "cas-watch")
    roles: Mapping[str, int] = {
        "read": READ,
        "write": WRITE,
        "cas": CAS,
        "cas-watch": CAS,
    }

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]:
        if f not in ("cas", "cas-watch"):
            return super().versions(f, value, known)
        if not known:
            return value[0], value[1]
        old, new, seen = value if len(value) == 3 else (*value, value[0])
        if seen is DIFFERED:
            return AllBut(old), KEEP
        return (old, new) if seen == old else (seen, KEEP)

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        return frozenset() if f.startswith("cas") else super().mentions(f, value, known)

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        # A failed cas does not report the value that it saw, which may be a dropped value.
        if f.startswith("cas") and DIFFERED in value:
            return REMOVED
        # Dropping one cas would make the later ones that depend on its value illegal.
        if f.startswith("cas"):
            return value if dropped.isdisjoint(value) else BOUND
        return super().without(f, value, known, dropped)


EXPIRED: Final = Marker("EXPIRED")


class Expiring:
    """A register that is written once and whose value then expires. Operations: one `write v`, a
    later `expire`, and `read`, which returns v between them, and None before the write and after
    the expiry."""

    signatures: Signatures = {**Register.signatures, "expire": RETURNS}
    recurs = True
    beyond = ("expire",)

    def init(self) -> None:
        return None

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        if f == "write":
            return value
        if f == "expire":
            return INCONSISTENT if state is None else EXPIRED
        if f == "read":
            seen = None if state is EXPIRED else state
            return state if not known or seen == value else INCONSISTENT
        raise unknown_operation("expiring", f, "write, expire and read")

    def reads(self, f: str, value: Any) -> bool:
        return f == "read"

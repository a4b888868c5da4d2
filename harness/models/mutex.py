"""Lock models: a lock with an owner, a reentrant lock, and a mutex without an owner."""

from typing import Any

from harness.models.base import INCONSISTENT, unknown_operation
from harness.models.signatures import LOCKS, Signatures


class OwnedLock:
    """A lock that only its owner may release. Operations: `acquire o` and `release o`, where o is
    the owner. The lock starts free."""

    signatures: Signatures = {"acquire": LOCKS, "release": LOCKS}
    recurs = True

    def init(self) -> None:
        return None

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        requires, installs = self.versions(f, value, known)
        return installs if state == requires else INCONSISTENT

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]:
        if f not in ("acquire", "release"):
            raise unknown_operation("lock", f, "acquire and release")
        if value is None:
            raise ValueError(
                f"model lock requires every {f} operation to name the lock's owner as its value"
            )
        return (None, value) if f == "acquire" else (value, None)


class Mutex(OwnedLock):
    """A lock that has no owner, so any client may release it. Operations: `acquire` and `release`.
    The lock starts free."""

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]:
        return super().versions(f, "held", known)


class ReentrantLock:
    """A lock that its owner may acquire repeatedly. Operations: `acquire o` and `release o`, where
    o is the owner. The lock starts free, and is free again after as many releases as
    acquisitions."""

    signatures: Signatures = {"acquire": LOCKS, "release": LOCKS}
    recurs = True

    def init(self) -> tuple[Any, int]:
        return None, 0

    def step(self, state: tuple[Any, int], f: str, value: Any, known: bool) -> Any:
        if f not in ("acquire", "release"):
            raise unknown_operation("reentrant-lock", f, "acquire and release")
        if value is None:
            raise ValueError(
                f"model reentrant-lock requires every {f} operation to name the lock's owner as "
                "its value"
            )
        owner, holds = state
        if f == "acquire":
            return (value, holds + 1) if owner in (None, value) else INCONSISTENT
        if owner != value:
            return INCONSISTENT
        return (value, holds - 1) if holds > 1 else (None, 0)

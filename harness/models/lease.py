"""A lock that expires, with fencing tokens."""

from collections.abc import Sequence
from typing import Any

from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT, Model, Operation, last_read, unknown_operation
from harness.models.signatures import FLAG, OBSERVES, Signature, Signatures

State = tuple[Any, int]  # (the owner that holds the lock or None, the last fencing token issued)
_NO_TOKEN = -1  # the last token of an `IncreasingLease` before its first grant, which may have 0


class Lease:
    """A lock that can expire and that issues fencing tokens. `acquire` is invoked with (owner,
    None), and completes with (owner, token), or with (owner, None) if another owner holds the lock.
    `release` completes with owner or (owner, whether it held the lock). `expire` of (owner, token
    or None) ends that lease; it comes after the grant, and has no effect if the owner no longer
    holds the lock. `read` returns the last token. Tokens count from 1, and each owner acquires
    once."""

    signatures: Signatures = {
        "acquire": Signature(1, (int,), "lock"),
        "release": Signature(1, FLAG, "lock"),
        "expire": Signature(2),
        "read": OBSERVES,
    }
    recurs = True

    def init(self) -> State:
        return None, 0

    def step(self, state: State, f: str, value: Any, known: bool) -> Any:
        holder, last = state
        if f == "acquire":
            owner, token = value
            if known and token is None:
                return state if holder is not None else INCONSISTENT
            if holder is not None or (known and token != last + 1):
                return INCONSISTENT
            return owner, last + 1
        if f == "release":
            owner, held = value if isinstance(value, tuple) else (value, None)
            if known and held is not None and bool(held) != (holder == owner):
                return INCONSISTENT
            return (None, last) if holder == owner else state
        if f == "expire":
            owner, token = value
            if token is not None and token > last:
                return INCONSISTENT
            return (None, last) if holder == owner else state
        if f == "read":
            return state if not known or value == last else INCONSISTENT
        raise unknown_operation("lease", f, "acquire, release, expire and read")

    def told(self, state: State) -> str:
        holder, last = state
        return f"free, last token {last}" if holder is None else f"owner {holder}, token {last}"

    def reads(self, f: str, value: Any) -> bool:
        return f == "read"

    def constrained(self, operations: Sequence[Operation]) -> Model:
        """Return a model that uses the fencing tokens to prune acquires of unknown outcome.

        Gaps in the tokens show how many of those acquires were granted, and where. A plain search
        would try each of them at every position.
        """
        certain = [e for e in operations if e.known and e.ret != OPEN]
        taken = {e.value[1] for e in certain if e.f == "acquire" and e.value[1] is not None}
        last = last_read(certain)
        return _PruningLease(frozenset(taken), None if last is None else last.value)


class _PruningLease(Lease):
    """A `Lease` that prunes acquires of unknown outcome.

    Such an acquire cannot get a token that a completed acquire got (`taken`), or a token greater
    than the result of the final read (`last`).
    """

    def __init__(self, taken: frozenset[int], last: int | None) -> None:
        self._taken = taken
        self._last = last

    def step(self, state: State, f: str, value: Any, known: bool) -> Any:
        if f == "acquire" and not known:
            token = state[1] + 1
            if token in self._taken or (self._last is not None and token > self._last):
                return INCONSISTENT
        return super().step(state, f, value, known)

    def constrained(self, operations: Sequence[Operation]) -> Model:
        return self


class IncreasingLease(Lease):
    """A `Lease` whose tokens need only increase, as revisions and timestamps do.

    The state has a third field, which says whether the last token is exact. After an acquire of
    unknown outcome it is only a lower bound, until a read or a grant reveals a token.
    """

    def __init__(self, consecutive: Model | None = None) -> None:
        self._consecutive = consecutive or Lease()

    def init(self) -> Any:
        return None, _NO_TOKEN, True

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        holder, last, is_exact = state
        if f == "read" and last == _NO_TOKEN and value == 0:
            return state
        if f == "acquire" and not known:
            is_exact = False
        elif f == "acquire" and value[1] is not None:
            last, is_exact = max(last, value[1] - 1), True  # skip the unused tokens
        elif f == "read" and known and not is_exact:
            last, is_exact = max(last, value), True
        after = self._consecutive.step((holder, last), f, value, known)
        return after if after is INCONSISTENT else (*after, is_exact)

    def told(self, state: Any) -> str:
        holder, last, is_exact = state
        return super().told((holder, max(last, 0))) + ("" if is_exact else " or higher")

    def reads(self, f: str, value: Any) -> bool:
        return False  # a read can make the last token exact

    def constrained(self, operations: Sequence[Operation]) -> Model:
        # If a later grant has the very next token, no other grant fits in between.
        return IncreasingLease(super().constrained(operations))

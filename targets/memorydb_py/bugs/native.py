"""Deliberate bugs in the native fast path, which only real processes run.

Each bug changes what Python passes to the C++ code. Commands on the Python path stay correct, so a
client that pipelines ROLE before every command never meets these bugs.
"""

from collections.abc import Sequence
from typing import Any

from targets.bugs import Bugs, Hit, OriginalMethod
from targets.memorydb_py.node.fast_paths import NodeFastPath
from targets.servers.fast_path import MAX_NATIVE_REQUEST_BYTES, HeldReplies, NativeFastPath

BUGS = Bugs()


class _Overridden:
    """A proxy that replaces some methods of an object, which may be a C++ object."""

    def __init__(self, original: object, **methods: OriginalMethod) -> None:
        self._original = original
        vars(self).update(methods)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._original, name)


class _MissingKey:
    """A dict key that never matches `key`, but counts the first lookup of `key` as a hit.

    The C++ code does not report which keys it serves, and ignores the methods of dict subclasses.
    """

    def __init__(self, key: bytes, hit: Hit) -> None:
        self._key, self._hit = key, hit
        self._is_counted = False

    def __hash__(self) -> int:
        return hash(self._key)

    def __eq__(self, other: object) -> bool:
        if not self._is_counted and type(other) is bytes and other == self._key:
            self._is_counted = True
            self._hit()
        return False


@BUGS.replaces(NativeFastPath, "__init__")
def native_reads_not_held(
    right: OriginalMethod,
    hit: Hit,
    front: NativeFastPath,
    values: dict[bytes, Any],
    expiring: dict[bytes, Any],
    dirty: dict[bytes, int],
    server: NodeFastPath,
    *args: Any,
    **kwargs: Any,
) -> None:
    """The native fast path serves GETs of values that are not yet committed."""
    missing: dict[_MissingKey, int] = {}

    def may_answer() -> bool:
        missing.clear()
        for key, position in dirty.items():
            # Python serves the other keys, with or without the bug.
            value = values.get(key, b"")
            if (
                type(value) is bytes
                and len(value) <= MAX_NATIVE_REQUEST_BYTES
                and key not in expiring
            ):
                missing[_MissingKey(key, hit)] = position
        return server.may_answer()

    handler = _Overridden(server, may_answer=may_answer)
    right(front, values, expiring, missing, handler, *args, **kwargs)


@BUGS.replaces(NativeFastPath, "_poll")
def native_lease_not_checked(right: OriginalMethod, hit: Hit, front: Any) -> bool:
    """The native fast path serves GETs on a node that holds no lease."""
    core, server = front.core, front._server
    node, ignores_lease = server._node, False

    def may_answer() -> bool:
        nonlocal ignores_lease
        if server.may_answer():
            return True
        is_free = not server._engine_queue.busy and node.allows_fast_paths
        ignores_lease = is_free and node.admission.whole
        return ignores_lease

    def counts() -> Sequence[int]:
        gets, *others = core.counts()
        for _ in range(gets if ignores_lease else 0):
            hit()
        return gets, *others

    front.core = _Overridden(core, poll=lambda _: core.poll(may_answer), counts=counts)
    try:
        return bool(right(front))
    finally:
        front.core = core


@BUGS.replaces(NodeFastPath, "handle_events")
def native_replies_released_early(
    right: OriginalMethod, hit: Hit, server: NodeFastPath, news: Sequence[Any], replies: HeldReplies
) -> bool:
    """The native fast path releases each held reply one log entry too early."""

    def hold(socket: int, reply: bytes, position: int) -> None:
        # A later entry may commit together with its predecessor, which hides the bug.
        if position - 1 == server._node.shard.tracker.committed:
            hit()
        replies.hold(socket, reply, max(position - 1, 0))

    return bool(right(server, news, _Overridden(replies, hold=hold)))

"""Executes single operations in a keyspace, undoes them, and reports what they executed."""

from collections.abc import Iterable
from itertools import combinations
from typing import Any, Final

from msgspec.structs import replace

from harness.plugins.applications.checking.formatting import is_error
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.history.eviction_marks import MarkedCommand
from harness.redis.resp import Command

# `try_execute` tries every subset of the keys that may have expired, which takes exponential time.
# It therefore considers at most this many keys.
MAX_EXPIRING_KEYS: Final = 3


class Savepoint:
    """A state to which a keyspace can be restored, provided that each key is saved before a write.

    Attributes:
        saved: The earlier contents of the saved keys.
        watches: The WATCHes whose keys were unchanged, each with its keys.
        broken: The WATCHes with a modified key, whose EXEC must abort.
    """

    __slots__ = ("_keyspace", "broken", "saved", "watches")

    def __init__(self, keyspace: Keyspace, keys: Iterable[bytes] = ()) -> None:
        self._keyspace = keyspace
        self.saved: dict[bytes, Any] = {key: keyspace.copy(key) for key in keys}
        self.watches = dict(keyspace.watches)
        self.broken = set(keyspace.broken)

    def save(self, keys: Iterable[bytes]) -> None:
        """Save the keys that are not saved yet."""
        for key in keys:
            if key not in self.saved:
                self.saved[key] = self._keyspace.copy(key)

    def save_unnamed(self) -> None:
        """Save the previous contents of the undeclared keys that the last operation's scripts
        used."""
        for key, contents in self._keyspace.used.items():
            self.saved.setdefault(key, contents)

    def restore(self) -> None:
        """Restore the saved keys and all WATCHes."""
        self._keyspace.restore_keys(self.saved)
        self._keyspace.watches, self._keyspace.broken = dict(self.watches), set(self.broken)

    def undo_last(self) -> None:
        """Undo the operation that was just executed. Its declared keys must have been saved
        before."""
        self.save_unnamed()
        self.restore()


class UndoSpan(Savepoint):
    """A batch of consecutively executed operations that can be undone together.

    Attributes:
        done: The operations that were executed since the savepoint, in order.
        elements: The number of elements in the keys that `save` has copied.
    """

    __slots__ = ("done", "elements")

    def __init__(self, keyspace: Keyspace) -> None:
        super().__init__(keyspace)
        self.done: list[AppOperation] = []
        self.elements = 0

    def save(self, keys: Iterable[bytes]) -> None:
        unsaved = [key for key in keys if key not in self.saved]
        self.elements += sum(map(self._keyspace.size, unsaved))
        super().save(unsaved)

    def add(self, later: UndoSpan) -> None:
        """Merge the directly following span into this span, so that `restore` undoes both."""
        self.done += later.done
        # If both spans saved a key, the older contents are the ones to restore.
        for key, contents in later.saved.items():
            self.saved.setdefault(key, contents)


def may_change(keyspace: Keyspace, op: AppOperation) -> bool:
    """Return whether an operation may change its keys. Even a read deletes a key that has
    expired or was evicted."""
    if not op.is_read or type(op.value) is MarkedCommand:
        return True
    return bool(keyspace.maybe_expired_keys(op.keys, 0, op.value.returned_ms))


def execute_and_check(keyspace: Keyspace, op: AppOperation) -> bool:
    """Execute an operation; return whether its reply is correct."""
    keyspace.used.clear()
    return keyspace.execute(op.f, op.value, op.known)


def try_execute(keyspace: Keyspace, op: AppOperation) -> bool:
    """Execute an operation if its reply is correct; otherwise leave the keyspace unchanged.

    A key whose expiry time is close to the operation may or may not have expired, so each
    combination of such keys is tried. Returns whether some combination gives the recorded reply.
    """
    if not may_change(keyspace, op):
        # The operation changes nothing, so skip the savepoint, which copies values that may be
        # large.
        return execute_and_check(keyspace, op)
    savepoint = Savepoint(keyspace, op.keys)
    expiring = keyspace.maybe_expired_keys(op.keys, *op.value.times)[:MAX_EXPIRING_KEYS]
    for count in range(len(expiring) + 1):
        for expired in combinations(expiring, count):
            keyspace.expire(expired)
            if execute_and_check(keyspace, op):
                return True
            savepoint.undo_last()
    return False


def execute_or_forget(keyspace: Keyspace, op: AppOperation) -> bool:
    """Execute an operation; return whether its reply is correct, and else forget its keys."""
    may_have_expired = keyspace.maybe_expired_keys(op.keys, *op.value.times)
    correct = (try_execute if may_have_expired else execute_and_check)(keyspace, op)
    if not correct:
        keyspace.forget(op.keys)
    return correct


def try_renewing_keys(keyspace: Keyspace, op: AppOperation) -> bool:
    """Execute a script as if it recreated its expiring keys, if its reply cannot show otherwise.

    A rate limiter that runs near the end of a window may have begun the next window. Returns False
    and changes nothing if the model can check the script's reply, or if no key would get a new TTL.
    """
    expiring = keyspace.maybe_expired_keys(op.keys, *op.value.times) if op.is_scripted else []
    while expiring:
        savepoint = Savepoint(keyspace, op.keys)
        lapsed, written = keyspace.lapsed, set(keyspace.written)
        keyspace.expire(expiring)
        is_unchecked = execute_and_check(keyspace, op) and is_partial(keyspace, op)
        renewed = keyspace.maybe_expired_keys(expiring, 0, None) if is_unchecked else []
        if len(renewed) == len(expiring):
            return True
        savepoint.undo_last()
        keyspace.lapsed = lapsed
        keyspace.written.intersection_update(written)
        expiring = renewed
    return False


def fast_forward(keyspace: Keyspace, op: AppOperation) -> None:
    """Execute an operation whose reply another pass checks, without interpreting traced scripts."""
    # Only the interpretation shows whether a script found a key expired.
    keyspace.trusts_traces = not keyspace.maybe_expired_keys(op.keys, *op.value.times)
    execute_or_forget(keyspace, op)
    keyspace.trusts_traces = False


def is_partial(keyspace: Keyspace, op: AppOperation) -> bool:
    """Return whether an executed operation has a script that was not interpreted to its end."""
    runs = (keyspace.script_runs.get((args, op.value.times)) for args in op.value.commands)
    return op.is_scripted and any(run is not None and run.is_partial for run in runs)


def executed_commands(model: ServerModel, keyspace: Keyspace, op: AppOperation) -> list[Command]:
    """Return the commands of an executed operation, with a script's own commands if known."""
    commands: list[Command] = []
    for args in op.value.commands:
        run = keyspace.script_runs.get((args, op.value.times)) if op.is_scripted else None
        commands += [model.encoded(args)] if run is None else run.commands
    return commands


def overwritten_keys(model: ServerModel, op: AppOperation) -> frozenset[bytes]:
    """Return the keys that an operation replaces regardless of their values."""
    reply = op.value.reply
    if op.f in ("read", "other") or (op.f == "exec" and reply is None) or is_error(reply):
        return frozenset()
    # Start with the keys unknown. A key becomes known only if the operation ignores its value.
    keyspace = model.keyspace(op.keys)
    keyspace.execute(op.f, op.value._replace(reply=None), False)
    results = op.value.results if op.known else ()
    replaced = {model.replaced_key(*each) for each in results}
    return frozenset(key for key in op.keys if key not in keyspace.unknown or key in replaced)


def overwritten_unread_keys(
    model: ServerModel, op: AppOperation, keys: Iterable[bytes]
) -> frozenset[bytes]:
    """Return those of `keys` that a script's trace replaces before it uses them in another way."""
    trace = model.trace_of(op.value.args) if op.f == "script" else None
    unused, found = set(keys), set[bytes]()
    for args in trace or ():
        if used := unused.intersection(named := model.keys_of("write", args)):
            command = replace(op, f="write", value=op.value._replace(args=args, reply=None))
            command.keys, command.known = frozenset(named), False
            is_blind = str(args[0]).upper() not in ("GETDEL", "GETSET") and "GET" not in args[3:]
            found |= used & overwritten_keys(model, command) if is_blind else set()
            unused -= used
    return frozenset(found)


def reads_value(model: ServerModel, read: AppOperation, key: bytes) -> bool:
    """Return whether the reply to a read shows the whole value of a key."""
    keyspace = model.keyspace(read.keys)
    keyspace.execute(read.f, read.value, True)
    return key not in keyspace.unknown

"""The recorded operations of an application, as its claims look at them."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.application.checking.formatting import connection_of
from harness.application.checking.model import ServerModel
from harness.history.application_events import VERIFIED
from harness.history.columns import OPEN, freeze
from harness.history.operations import NO_REPLY, Pair

NOBODY: Final = -1
FLUSHES: Final = frozenset({"FLUSHALL", "FLUSHDB"})
_CALLS: Final = "EVAL", "FCALL"  # how the names of commands that run scripts begin


class Done(msgspec.Struct, eq=False, gc=False):
    """An operation that was executed, or may have been. `value`: [words, reply, called, returned]
    as a tuple; `known`: whether it was answered; `call`, `ret`: positions in the history, OPEN for
    one of unknown outcome. `keys`: those that it uses; `whole`: it uses all. `pair`: as it was
    recorded. `connection`: NOBODY for what took more than one moment."""

    f: str
    value: Any
    known: bool
    call: int
    ret: int
    keys: frozenset[bytes]
    whole: bool
    pair: Pair
    connection: int

    @property
    def is_read(self) -> bool:
        return self.f == "read" and self.value[0][0] != "WATCH"

    @property
    def is_scripted(self) -> bool:
        """Whether it may use keys that it does not name, which its execution tells."""
        if self.f == "exec":
            return any(str(words[0]).startswith(_CALLS) for words in self.value[0][2])
        return self.f == "script"

    @property
    def ended(self) -> bool:
        """Whether the connection ended before the reply, and so all that it had sent later."""
        done = self.pair.done
        return not self.known and (done is None or done.error == NO_REPLY)


def by_database(pairs: Collection[Pair], model: ServerModel) -> dict[str, list[Done]]:
    """Return the operations on each database, in order of invocation."""
    found: dict[str, list[Done]] = {}
    watched: dict[str, frozenset[bytes]] = {}
    swept: set[tuple[str, Any]] = set()  # with their numbers
    frozen = _Frozen()
    keys: dict[frozenset[bytes], frozenset[bytes]] = {}  # which take more memory than their keys
    for p in pairs:
        known = p.type == "ok"
        if p.type == "fail" or (p.invoke.f == "read" and not known):
            continue
        if p.done is not None and p.done.how == VERIFIED:
            continue
        group, value = p.value
        database = str(group[0]) if type(group) in (list, tuple) else "0"  # [database, name]
        made = _done(p, (freeze(value[0]), frozen.of(value[1]), *value[2:]), known, model)
        made.keys = keys.setdefault(made.keys, made.keys)
        words = made.value[0]
        if words[0] == "WATCH":
            watched[words[1]] = made.keys
        elif words[0] == "EXEC":
            made.keys = made.keys.union(*(watched.get(number, ()) for number in words[1]))
        elif made.whole:  # there is one for each group of keys
            same = database, words
            if same in swept:
                continue
            swept.add(same)
        found.setdefault(database, []).append(made)
    return found


class _Frozen:
    """Replies as hashable values. Those that are one object, as equal ones are that came often, are
    one then, too."""

    def __init__(self) -> None:
        self._lists: dict[int, Any] = {}  # by the identity of the list, which its operation keeps

    def of(self, reply: Any) -> Any:
        if type(reply) is not list:
            return freeze(reply)
        known = self._lists.get(id(reply))
        if known is None:
            known = self._lists[id(reply)] = freeze(reply)
        return known


def _done(p: Pair, value: Any, known: bool, model: ServerModel) -> Done:
    keys = frozenset(model.keys_of(p.invoke.f, value[0], value[1]))
    ret = p.done.index if known and p.done is not None else OPEN
    whole = value[0][0] in FLUSHES
    connection = NOBODY if value[0][0] == "SCAN" else connection_of(p)
    return Done(p.invoke.f, value, known, p.invoke.index, ret, keys, whole, p, connection)


def about_key(listing: Done, key: bytes, *, there: bool) -> Done:
    """Return what a listing of keys says of one as a read of that key alone."""
    word = (key.decode("latin-1"),)
    invoke, done = listing.pair.invoke, listing.pair.done
    assert done is not None, "it was answered"
    name = key.decode("utf-8", "backslashreplace")
    told = [done.value[1][0], f"a reply {'with' if there else 'without'} {name}"]
    return replace(
        listing,
        value=(("EXISTS", word), int(there), *listing.value[2:]),
        keys=frozenset({key}),
        pair=Pair(invoke, replace(done, value=[done.value[0], told])),
    )

"""Possible effects for the writes that leave a choice to the server.

Such a write, for example SPOP in a script, normally makes its keys unknown. With guesses the engine
makes one of the choices that a correct server has. If that explains all later replies, the history
has an execution without any loss. A guess that fails proves nothing.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

from harness.redis.resp import Error
from targets.engine.execution import Call
from targets.engine.models.nondeterminism import destination_keys_of, rejects_arguments
from targets.engine.models.options import as_on_listpack
from targets.engine.models.protocol import Keyspace, SentCommand
from targets.engine.parsing import INT64
from targets.engine.protocol import Context
from targets.engine.values import FIRST_ID, SortedSet, Stream

_RULED_OUT: Final = "(ruled out)"
# The commands for which the engine makes a valid choice, with the number of variants to try.
_VARIANTS: Final = {
    "SPOP": 8,  # random seeds
    "PFCOUNT": 2,  # it has cached its result in the key, or it has not
    **dict.fromkeys(("XAUTOCLAIM", "XCLAIM"), 2),  # all entries are idle for long enough, or none
    **dict.fromkeys(("XACKDEL", "XDEL", "XDELEX", "XSETID", "XTRIM"), 1),
    **dict.fromkeys(("GEORADIUS", "GEORADIUSBYMEMBER", "GEOSEARCHSTORE"), 1),
    **dict.fromkeys(("SORT", "ZRANGESTORE", "ZREMRANGEBYLEX"), 1),
    "XIDMPRECORD": 1,  # no record is a duplicate
    _RULED_OUT: 1,
}
_MAX_LISTPACK: Final = 128  # members, by default


class Guesses:
    """The choices of one attempt to explain a history.

    Attributes:
        keys: The keys whose values were guessed since the last `vary`.
    """

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self._variants = Counter[bytes]()

    def vary(self, keys: Iterable[bytes]) -> None:
        """Choose differently for some keys from now on; after the last variant, not at all."""
        self._variants.update(keys)
        self.keys.clear()

    def variant(self, name: str, key: bytes) -> int | None:
        """Return which choice a command makes on a key; None if the key has to become unknown."""
        if self._variants[key] >= _VARIANTS.get(name, 0):
            return None
        self.keys.add(key)
        return self._variants[key]

    def rules_out(self, keys: Iterable[bytes]) -> bool:
        """Return whether to reject an execution that is possible but explains nothing, so that the
        replay looks for a better one. `keys`: those of the operation."""
        return None not in [self.variant(_RULED_OUT, key) for key in [*keys] or [b""]]

    def execute(self, keyspace: Keyspace, sent: SentCommand) -> list[Any]:
        """Execute a write with some choice, and return a list with its reply. The list is empty
        if no choice is known that fits; the caller must then forget the destinations."""
        name, state = sent.entry.name, keyspace.state
        written = destination_keys_of(name, sent.keys)
        streams = [value for key in written if type(value := state.values.get(key)) is Stream]
        if not written or any(stream.unseen for stream in streams):  # their ids are placeholders
            return []
        variant = self.variant(name, written[0]) if keyspace.unknown.isdisjoint(sent.keys) else None
        # Without a reply, the choice to do nothing would look exactly like a loss of the command.
        may_do_nothing = name == "XTRIM" or (name.endswith("CLAIM") and variant == 1)
        if variant is None or (may_do_nothing and not sent.known):
            return []
        for stream in streams:
            stream.trimmable = FIRST_ID  # approximate trimming may have removed nothing
        _set_delivery_times(streams, -INT64 if variant == 0 else 0)
        time_ms = 0 if streams else sent.called  # as in the rules for streams
        call = Call(state, keyspace.commands, Context(time_ms, random.Random(variant)))
        sharded, state.sharded = state.sharded, False  # SORT has patterns only outside clusters
        value = state.values.get(written[0])
        if name == "ZREMRANGEBYLEX" and type(value) is SortedSet and len(value) <= _MAX_LISTPACK:
            sent = sent._replace(command=as_on_listpack(sent.command, value))
        reply = call.run(sent.command)
        state.sharded = sharded
        _set_delivery_times(streams, 0)
        keyspace.written.update(written)
        keyspace.wrote(call.writes, sent.duration_ms, sent.keys)
        if isinstance(reply, Error) and rejects_arguments(name, reply, known=False):
            return []
        return [reply] if not sent.known or keyspace.shown(sent.words, reply) == sent.seen else []


def _set_delivery_times(streams: Iterable[Stream], time_ms: int) -> None:
    for stream in streams:
        for group in stream.groups.values():
            for pending in group.pending.values():
                pending.time_ms = time_ms

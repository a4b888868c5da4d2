"""Guesses the effects of writes whose result the server chooses.

Such a write, for example SPOP in a script, normally makes the model treat its keys' values as
unknown. In guessing mode, the engine instead makes one of the choices that a correct server could
make. If that choice explains all later replies, the history has an execution without any data loss.
A guess that fails proves nothing.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

from harness.redis.resp import Error
from targets.engine.execution import Call
from targets.engine.models.nondeterminism import destination_keys_of, rejects_arguments
from targets.engine.models.option_rules import zremrangebylex_on_listpack
from targets.engine.models.protocol import Keyspace, SentCommand
from targets.engine.parsing import INT64
from targets.engine.protocol import Context
from targets.engine.values import FIRST_ID, SortedSet, Stream

_RULED_OUT: Final = "(ruled out)"
# The commands whose nondeterministic result the engine can guess, each with the number of different
# guesses ("variants") to try.
_VARIANTS: Final = {
    "SPOP": 8,  # random seeds
    "PFCOUNT": 2,  # the command has cached its result in the key, or it has not
    **dict.fromkeys(("XAUTOCLAIM", "XCLAIM"), 2),  # all entries are idle for long enough, or none
    **dict.fromkeys(("XACKDEL", "XDEL", "XDELEX", "XSETID", "XTRIM"), 1),
    **dict.fromkeys(("GEORADIUS", "GEORADIUSBYMEMBER", "GEOSEARCHSTORE"), 1),
    **dict.fromkeys(("SORT", "ZRANGESTORE", "ZREMRANGEBYLEX"), 1),
    "XIDMPRECORD": 1,  # assume that each record for deduplicating XADDs is new
    _RULED_OUT: 1,
}
_MAX_LISTPACK_MEMBERS: Final = 128  # the default of zset-max-listpack-entries


class Guesses:
    """The guessed results of nondeterministic writes, in one attempt to explain a history.

    Attributes:
        keys: The keys whose values were guessed since the last `vary`.
    """

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self._variants = Counter[bytes]()

    def vary(self, keys: Iterable[bytes]) -> None:
        """Switch to the next guess for the writes to some keys.

        After its last guess, a key's value is treated as unknown.
        """
        self._variants.update(keys)
        self.keys.clear()

    def choose_variant(self, name: str, key: bytes) -> int | None:
        """Return the number of the guess to use for a nondeterministic command on a key.

        Returns None if all guesses have been tried, in which case the key's value must become
        unknown.
        """
        if self._variants[key] >= _VARIANTS.get(name, 0):
            return None
        self.keys.add(key)
        return self._variants[key]

    def rules_out(self, keys: Iterable[bytes]) -> bool:
        """Return whether to reject an uninformative way to execute an operation.

        Such an execution is possible, but the replay of the history then searches for a more
        informative one. `keys` are the operation's keys.
        """
        return None not in [self.choose_variant(_RULED_OUT, key) for key in [*keys] or [b""]]

    def execute(self, keyspace: Keyspace, sent: SentCommand) -> list[Any]:
        """Execute a write with a guessed choice, and return a list that holds its reply.

        The list is empty if no known choice fits the recorded reply. The caller must then mark the
        destination keys as unknown.
        """
        name, state = sent.entry.name, keyspace.state
        written = destination_keys_of(name, sent.keys)
        streams = [value for key in written if type(value := state.values.get(key)) is Stream]
        # Entries whose ids no reply has shown have placeholder ids, so no guess is possible.
        if not written or any(stream.unseen for stream in streams):
            return []
        variant = (
            self.choose_variant(name, written[0])
            if keyspace.unknown.isdisjoint(sent.keys)
            else None
        )
        # Without a reply, the choice to do nothing would look exactly like a loss of the command.
        may_do_nothing = name == "XTRIM" or (name.endswith("CLAIM") and variant == 1)
        if variant is None or (may_do_nothing and not sent.known):
            return []
        for stream in streams:
            stream.trimmable = FIRST_ID  # approximate trimming may have removed nothing
        _set_delivery_times(streams, -INT64 if variant == 0 else 0)
        # the same clock that the checks of stream commands use
        time_ms = 0 if streams else sent.called
        call = Call(state, keyspace.commands, Context(time_ms, random.Random(variant)))
        sharded, state.sharded = state.sharded, False  # SORT has patterns only outside clusters
        value = state.values.get(written[0])
        if (
            name == "ZREMRANGEBYLEX"
            and type(value) is SortedSet
            and len(value) <= _MAX_LISTPACK_MEMBERS
        ):
            sent = sent._replace(command=zremrangebylex_on_listpack(sent.command, value))
        reply = call.run(sent.command)
        state.sharded = sharded
        _set_delivery_times(streams, 0)
        keyspace.written.update(written)
        keyspace.record_writes(call.writes, sent.duration_ms, sent.keys)
        if isinstance(reply, Error) and rejects_arguments(name, reply, known=False):
            return []
        return (
            [reply]
            if not sent.known or keyspace.to_history_reply(sent.words, reply) == sent.seen
            else []
        )


def _set_delivery_times(streams: Iterable[Stream], time_ms: int) -> None:
    for stream in streams:
        for group in stream.groups.values():
            for pending in group.pending.values():
                pending.time_ms = time_ms

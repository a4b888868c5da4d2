"""A model of Redis and Valkey, for histories of any commands on one group of keys. The command
engine executes its steps, with the answers of one version of the server.

To write the rules of some 200 commands a second time, for checking alone, would mean two sets of
mistakes; the engine is compared with real servers anyway. The price: a server that is built on this
engine, such as the reference, makes the same mistakes as its judge (`SAME_ENGINE`).

Most of the rest is about what a server may choose, as a right one must never be accused:

- Which members SPOP took is known from its reply. Without one any may be gone, and the state is
  `AnyOf` those that are possible.
- When a key expires is known only to lie between two deadlines, as the command that set them took
  effect at some moment between its call and its return.
- `model_replies` leaves out the order of sets, texts of errors and the like.
- Commands whose replies depend on more than the data and the time are not drawn (`understands`).
"""

from __future__ import annotations

import re
from collections.abc import Container, Hashable, Iterable, Iterator, Sequence
from itertools import chain, combinations
from typing import Any, Final, NamedTuple

from harness.models.base import INCONSISTENT, unknown_operation
from harness.redis.resp import BadSyntax, Error, to_resp2
from targets.engine.commands import commands_of
from targets.engine.execution import Call
from targets.engine.frozen_state import Item, Items, frozen, size_of, thaw
from targets.engine.history_encoding import bytes_of, encoded, shortened
from targets.engine.introspection.descriptions import documentation, information, names_of
from targets.engine.models.base import (
    UNUSED_RNG,
    WATCH,
    AnyOf,
    EngineModel,
    alternatives,
    any_of,
    recorded_reply,
)
from targets.engine.models.examples import MEMBERS, example_values, more_values
from targets.engine.models.limits import (
    CHOOSING,
    depends_on_release,
    has_several_outcomes,
    is_left_out,
)
from targets.engine.models.protocol import NEVER_MS
from targets.engine.models.replies import (
    COUNTING,
    RANKS,
    SEARCHES,
    agrees,
    as_today,
    capitals,
    is_error,
    kind_of,
    reply_of,
    says_nothing,
    without_minus_zero,
)
from targets.engine.parsing import integer
from targets.engine.protocol import Context
from targets.engine.state import State
from targets.engine.table import find
from targets.engine.value_summary import Contents, contents_of, describe_states
from targets.engine.version import (
    OLDEST,
    REFERENCE,
    Version,
    unjudged,
)

TIME_MS: Final = 1_700_000_000_000  # of operations that do not say when they were executed
SAME_ENGINE: Final = (
    "the server and the checker's model share one command engine, so this run cannot detect bugs "
    "in that engine; separate tests compare the engine with Redis and Valkey"
)
# Commands that set a deadline, with the index of the time to live and its unit in milliseconds, and
# options that do.
_SETTING: Final = {
    "EXPIRE": (2, 1000), "PEXPIRE": (2, 1), "SETEX": (2, 1000), "PSETEX": (2, 1),
    "HEXPIRE": (2, 1000), "HPEXPIRE": (2, 1),
}  # fmt: skip
_OPTIONS: Final = {"EX": 1000, "PX": 1}


class Tried(NamedTuple):
    """The predicted outcome of a command.

    Attributes:
        error: Its error message, without quoted arguments.
        effect: Whether it writes, or replies differently than for absent keys.
    """

    error: str | None
    effect: bool


class CommandModel(EngineModel):
    """Operations `read`, `write` and `script`, which may use keys that it does not name, with the
    value [words, reply], the reply in the form that `reply_of` returns, or [words, reply, called,
    returned] with the times, in Unix milliseconds, of commands on which time has an effect
    (`returned` is None where the outcome is unknown); `watched`, a transaction on a watched key,
    with the words ["WATCH", key, first command, command between MULTI and EXEC] and the reply
    [that of the first, those of EXEC or None]; and `expire` of [key, the earliest deadline], which
    an operation has set. A word is text, or a list: of one text, whose characters are the bytes, or
    of a text and a size, for so many bytes of that text with numbers between its copies.

    A key certainly exists until its earliest deadline, and certainly does not after its latest one.
    `slack_ms`: by how much clocks may err. Histories may only contain commands that the method
    `understands` accepts.
    """

    by_arguments: Container[str] = ()  # scripts that use no other keys than their arguments

    def __init__(self, version: Version = REFERENCE, slack_ms: int = 0) -> None:
        super().__init__(version)
        self.bytes_kept = 0  # of the values in states
        self._slack_ms = slack_ms
        self._commands = commands_of(version)
        self._shortest = version.since((7, 2), (7, 2))
        self._before_7 = not version.since((7, 0), (0, 0))  # keeps -0 as a score

    @property
    def slack_ms(self) -> int:
        return self._slack_ms

    @slack_ms.setter
    def slack_ms(self, slack_ms: int) -> None:
        self._slack_ms = slack_ms
        self.step.cache_clear()  # it has deadlines with the former slack

    @property
    def is_too_old(self) -> bool:
        """Whether the server is older than what this model knows."""
        return self.version.number < OLDEST

    @property
    def unjudged(self) -> list[str]:
        """What this model does not know of the server, in words."""
        return [SAME_ENGINE] if self.is_engine else unjudged(self.version)

    def documented(self) -> tuple[Any, Any]:
        """Return the replies to COMMAND DOCS and COMMAND of the commands of this version, for
        servers that have no COMMAND DOCS."""
        names = names_of(self._commands)
        made = documentation(self._commands, names), information(self._commands, names)
        return _texts(to_resp2(made[0])), _texts(to_resp2(made[1]))

    # --- commands to draw

    def understands(self, words: Sequence[Any], keys: Container[str]) -> bool:
        """Return whether the engine has a command that names one or more of these keys and no
        others, and whose reply depends on their data and on the time alone."""
        if not self.may_follow(words, keys):
            return False
        command = encoded(words)
        entry = find(self._commands, command)
        return (
            entry is not None
            and entry.fits(command)
            and not any(
                isinstance(self._executed(state, command, TIME_MS), BadSyntax)
                for state in self._examples(entry.keys_of(command))
            )
        )

    def follows(self, words: Sequence[str]) -> bool:
        """Return whether some commands with this name and subcommand can be followed."""
        known = find(self._commands, encoded(words))
        return known is not None and not is_left_out(known.name, self.version)

    def may_follow(self, words: Sequence[Any], keys: Container[str]) -> bool:
        """Like `understands`, but also accept a wrong arity and options unknown to the engine."""
        command = encoded(words)
        known = find(self._commands, command)
        if known is None or not self.follows(words[:2]):
            return False
        fits = known.fits(command)
        if has_several_outcomes(known.name, words):
            return False
        if depends_on_release(known.name, words, fits, self.version):
            return False
        if not fits:
            return True  # it is refused, whatever it names
        named = known.keys_of(command)
        return bool(named) and all(key.decode("latin-1") in keys for key in named)

    @property
    def fields_expire(self) -> bool:
        """Whether fields of hashes can have a time to live."""
        return b"HPEXPIRE" in self._commands

    def needs_time(self, words: Sequence[Any]) -> bool:
        """Return whether the time has an effect on a command: it counts it, or sets a deadline."""
        name = words[0].upper()
        return (
            name in COUNTING
            or name in _SETTING
            or not _DEADLINE_WORDS.isdisjoint(capitals(words[2:]))
        )

    def time_to_live_ms(self, words: Sequence[Any]) -> int | None:
        """Return the time to live that a command may give to its keys; None if it gives none, or to
        fields of hashes only."""
        words = _alone(words)
        name = words[0].upper()
        if name.startswith("H"):
            return None
        word, unit = None, 1
        if name in _SETTING:
            at, unit = _SETTING[name]
            word = words[at] if len(words) > at else None
        else:
            for i, each in enumerate(words[:-1]):
                if i >= 2 and isinstance(each, str) and each.upper() in _OPTIONS:
                    word, unit = words[i + 1], _OPTIONS[each.upper()]
        try:
            return None if word is None else max(0, integer(bytes_of(word))) * unit
        except Error:
            return None

    def keys_of(self, words: Sequence[Any]) -> list[str]:
        """Return the keys that a command names."""
        command = encoded(_alone(words))
        known = find(self._commands, command)
        return [key.decode("latin-1") for key in _keys_of(known, command)]

    def keys_read(self, state: Any, words: Sequence[Any], time_ms: int) -> set[bytes]:
        """Return the keys, of those that a command names, that it looks up in a state."""
        named = {key.encode("latin-1") for key in self.keys_of(words)}
        return named.intersection(self._call(state, words, (time_ms,)).reads)

    def could_answer(self, words: Sequence[Any], seen: Any) -> bool:
        """Return whether the command produces this reply type or error code in any sample state."""
        if words[0] == WATCH:
            words, seen = words[2], seen[0]
        command = encoded(words)
        entry = find(self._commands, command)
        if entry is None or not entry.fits(command):
            return is_error(seen)
        kinds = {
            kind_of(self._seen(words, self._executed(state, command, TIME_MS)))
            for state in self._examples(entry.keys_of(command), command, more=True)
        }
        return kind_of(seen) in kinds

    # --- state inspection for command generators

    def contents(self, state: Any, key: str, time_ms: int = TIME_MS) -> Contents | None:
        """Return what a key holds in a state; None if it is absent."""
        name = key.encode()
        for item in state:
            if item.key == name:
                held = contents_of(item.value)
                if item.deadline is None:
                    return held
                return None if item.deadline[1] <= time_ms else held._replace(expires=True)
        return None

    def tried(self, state: Any, words: Sequence[Any], time_ms: int = TIME_MS) -> Tried:
        """Return what a command would do in a state."""
        call = self._call(state, words, (time_ms,))
        reply = call.reply
        if isinstance(reply, Error):
            return Tried(_QUOTED.sub("'…'", str(reply)), effect=False)
        return Tried(None, bool(call.writes) or self.had_effect(words, self._seen(words, reply)))

    def name_of(self, words: Sequence[Any]) -> str:
        """Return the name of a command, with that of its subcommand."""
        name = words[0].upper()
        entry = self._commands.get(name.encode())
        return f"{name} {words[1]}" if entry and entry.container and len(words) > 1 else name

    def had_effect(self, words: Sequence[Any], seen: Any) -> bool:
        """Return whether a reply is one that absent keys do not give. Of LTRIM, which answers alike
        in any case, no reply is."""
        if type(seen) is int:
            return seen > 0 or (seen < -2) or (seen == 0 and words[0].upper() in RANKS)
        return words[0].upper() != "LTRIM" and not is_error(seen) and not says_nothing(seen)

    def followed(self, state: Any, f: str, value: Any) -> Any:
        """Return the state after an operation that has ended, as far as it is known: another one
        may have taken effect in between, and then its reply does not fit."""
        after = self.step(state, f, value, True)
        if after is INCONSISTENT:
            after = self.step(state, f, value, False)
        return state if isinstance(after, AnyOf) else after

    def _call(self, state: Any, words: Sequence[Any], times: Sequence[int]) -> Call:
        """Return the outcome of a command in a state, at the first of these times."""
        command = encoded(words)
        entry = find(self._commands, command)
        keys = _keys_of(entry, command)
        thawed = self._state()
        items = [item for item in state if item.key in keys]
        thaw(thawed, items, changing=_changes(entry), words=_groups_in(command))
        call = Call(thawed, self._commands, Context(times[0] if times else TIME_MS, UNUSED_RNG))
        call.reply = call.run(command)
        return call

    # --- steps

    def init(self) -> Hashable:
        return ()

    def told(self, state: Any) -> str:
        return describe_states(alternatives(state))

    def reads(self, f: str, value: Any) -> bool:
        return f == "read" and not _changes(find(self._commands, encoded(value[0])))

    def touched(self, f: str, value: Any) -> Sequence[bytes] | None:
        def named(words: Sequence[Any]) -> Sequence[bytes]:
            command = encoded(words)
            return _keys_of(find(self._commands, command), command)

        if f == "expire":
            return [value[0].encode()]
        if f == "watched":
            _, key, first, inside = value[0]
            return [key.encode(), *named(first), *named(inside)]
        if f == "script":
            known = len(value[0]) > 1 and value[0][1] in self.by_arguments
            return encoded(value[0])[3:] if known else None
        return named(value[0])

    def _step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        if f == "expire":
            return _without(state, *value)
        if f == "watched":
            return self._watched(state, value, known)
        if f not in ("read", "write", "script"):
            raise unknown_operation("redis", f, "read, write, script, watched and expire")
        if value[0][0].upper() in CHOOSING and len(value[0]) in (2, 3):
            return self._chosen(state, value, known)
        words, seen, *times = value
        if self._before_7:
            seen = without_minus_zero(seen)
        called, returned = times if times else (None, None)
        time_ms = TIME_MS if called is None else called
        command = encoded(words)
        entry = find(self._commands, command)
        keys = _keys_of(entry, command)
        items = state if f == "script" else [item for item in state if item.key in keys]
        changes = f == "script" or _changes(entry)
        thawed = self._state()
        thaw(thawed, items, changing=changes, words=None if f == "script" else _groups_in(command))
        call = Call(thawed, self._commands, Context(time_ms, UNUSED_RNG))
        reply = self._seen(words, call.run(command))
        lasted = NEVER_MS if returned is None else returned - time_ms
        if known:
            name, spread = words[0].upper(), _spread(items) + lasted
            fits = (
                agrees(name, reply, seen, spread)
                or agrees(name, reply, as_today(words, seen), spread)
                or (name in SEARCHES and self._as_near(state, command, reply, seen))
            )
            if not fits:
                is_excused = not is_error(reply) and self._is_stale_errno(items, command, seen)
                return state if is_excused else INCONSISTENT
        if not changes or not call.writes:
            return state
        lasted = lasted if called is not None else 0
        self.bytes_kept += sum(map(size_of, map(thawed.values.get, call.writes)))
        return frozen(thawed, state, call.writes, lasted, self._slack_ms)

    def _is_stale_errno(self, items: Sequence[Item], command: tuple[bytes, ...], seen: Any) -> bool:
        """Return whether a reply may come from a defect of Redis 6.2 and 7.0 that 8.8 does not
        have. A numeric SORT tests errno without clearing it first, so it rejects valid numbers
        after a command of any client, on any key, has overflowed a number."""
        return (
            seen == (("error", "ERR"),)
            and not self.is_engine
            and not self.version.since((8, 8), (0, 0))
            and command[0].upper() in (b"SORT", b"SORT_RO")
            and b"ALPHA" not in map(bytes.upper, command[2:])
            and any(item.key == command[1] for item in items)
        )

    def _watched(self, state: Any, value: Any, known: bool) -> Any:
        """Return the state after a transaction on a watched key. It took effect at one moment: what
        EXEC executed found the key as the first command had left it."""
        (_, key, first, inside), seen, *times = value
        after = self.step(state, "write", (first, seen[0] if known else None, *times), known)
        if after is INCONSISTENT or (known and seen[1] is None):
            return after
        touched = key.encode() in self._call(state, first, times).writes
        if known and touched:
            return INCONSISTENT  # EXEC must not have happened
        reply = seen[1][0] if known else None
        done = self.step(after, "write", (inside, reply, *times), known)
        return done if known else any_of((after, after if touched else done))

    def _chosen(self, state: Any, value: Any, known: bool) -> Any:
        """Return the state after SPOP or SRANDMEMBER. The reply tells which members were chosen;
        without one, all that may have been are considered."""
        (name, key, *counts), seen, *times = value
        expected = self.answer(state, value[0], times)
        if expected in (None, ()) or is_error(expected):  # nothing was chosen
            return state if not known or seen == expected else INCONSISTENT
        stored = next(item.value for item in state if item.key == key.encode()).value
        members = {shortened(word.decode("latin-1")): word for word in sorted(stored)}
        size = len(expected) if isinstance(expected, tuple) else 1
        pops = name.upper() == "SPOP"
        if not known and not pops:
            return state
        taken: Iterable[Sequence[str]] = combinations(members, size)
        if known:
            chosen = seen if isinstance(seen, tuple) else (seen,)
            again = bool(counts) and counts[0].startswith("-")  # members may repeat
            fits = type(seen) is type(expected) and len(chosen) == size
            if not fits or not set(chosen) <= members.keys():
                return INCONSISTENT
            if not again and len(set(chosen)) < size:
                return INCONSISTENT
            taken = (chosen,)
        if not pops:
            return state
        removals = [[(members[text].decode("latin-1"),) for text in each] for each in taken]
        return any_of(
            self.step(state, "write", (("SREM", key, *words), None, *times), False)
            for words in removals
        )

    def _as_near(self, state: Any, command: tuple[bytes, ...], reply: Any, seen: Any) -> bool:
        """Return whether a geo search differs from the expected reply only in equidistant
        members.
        """
        at = next((i for i, word in enumerate(command) if word.upper() == b"COUNT"), len(command))
        every = (*command[:at], *command[at + 2 :], b"WITHDIST")
        found = self._executed(self._thawed(state), every, TIME_MS)
        if not isinstance(found, list) or not isinstance(seen, tuple):
            return False
        metres = {_made_of(place): distance for place, distance, *_ in found}
        names = [[_name_in(each) for each in listed] for listed in (reply, seen)]
        if not names[1] or not set(names[1]) <= metres.keys() or len(set(names[1])) < len(names[1]):
            return False
        near = [[metres[name] for name in listed] for listed in names]
        in_order = any(word.upper() in (b"ASC", b"DESC") for word in command)
        return near[0] == near[1] if in_order else sorted(near[0]) == sorted(near[1])

    def answer(self, state: Any, words: Sequence[Any], times: Sequence[Any]) -> Any:
        """Return the reply to a command in a state."""
        command = encoded(words)
        time_ms = times[0] if times else TIME_MS
        return self._seen(words, self._executed(self._thawed(state), command, time_ms))

    def reply_of(self, words: Sequence[Any], reply: Any) -> Any:
        return reply_of(words, reply)

    def reply_to(self, f: str, words: Sequence[Any], reply: Any) -> Any:
        """Return the reply to an operation in the form that histories have."""
        if f != "watched":
            return reply_of(words, reply)
        first, done = reply
        return reply_of(words[2], first), done and (reply_of(words[3], done[0]),)

    bytes_of = staticmethod(bytes_of)

    def _seen(self, words: Sequence[Any], reply: Any) -> Any:
        return recorded_reply(words, reply, shortest=self._shortest)

    def _executed(self, state: State, command: tuple[bytes, ...], time_ms: int) -> Any:
        # Commands that depend on chance are left out.
        return Call(state, self._commands, Context(time_ms, UNUSED_RNG)).run(command)

    def _state(self) -> State:
        return State(sharded=True, version=self.version)

    def _examples(
        self, keys: Sequence[bytes], words: Sequence[bytes] = (), *, more: bool = False
    ) -> Iterator[State]:
        """Yield states to check syntax and kinds of replies in: some commands check their syntax
        only if their key exists. `words`: those of the command, which it is to find."""
        yield self._state()
        members = tuple(dict.fromkeys((*MEMBERS, *words)))
        values = example_values(members)
        if more:
            values = chain(values, more_values(members))
        for value in values:
            state = self._state()
            for key in keys:
                state.put(key, value)
            yield state

    def _thawed(self, items: Items) -> State:
        state = self._state()
        thaw(state, items, changing=True)
        return state


_QUOTED: Final = re.compile("'[^']*'")


_DEADLINE_WORDS: Final = frozenset({"EX", "PX", "EXAT", "PXAT"})


def _texts(reply: Any) -> Any:
    """Return a reply with its bytes as text."""
    if isinstance(reply, list):
        return [_texts(each) for each in reply]
    return reply.decode("latin-1") if isinstance(reply, bytes) else reply


def _made_of(place: bytes) -> str:
    return shortened(place.decode("latin-1"))


def _name_in(found: Any) -> Any:
    """Return the name of a place that a search has found, perhaps with its distance and more."""
    return found[0] if isinstance(found, tuple) and found else found


def _without(state: Any, key: str, earliest: int) -> Any:
    """Return the state without a key that has this earliest deadline, INCONSISTENT if it has
    another or none."""
    name = key.encode()
    for i, item in enumerate(state):
        if item.key == name and item.deadline is not None and item.deadline[0] == earliest:
            return (*state[:i], *state[i + 1 :])
    return INCONSISTENT


def _spread(items: Sequence[Item]) -> int:
    """Return how far the earliest and the latest deadline of a key are apart at most."""
    ends = [item.deadline for item in items if item.deadline is not None]
    return max((latest - earliest for earliest, latest in ends), default=0) if ends else 0


def _groups_in(command: tuple[bytes, ...]) -> Container[bytes] | None:
    """Return what names the groups of consumers that a command may change; None for all groups, as
    with options of Redis 8.2."""
    return None if _OF_ALL_GROUPS.intersection(map(bytes.upper, command)) else command


_OF_ALL_GROUPS: Final = frozenset({b"DELREF", b"ACKED", b"XDELEX", b"XACKDEL"})


def _alone(words: Sequence[Any]) -> Sequence[Any]:
    """Return the first command of a watched transaction, or any other command unchanged."""
    return words[2] if words[0] == WATCH else words


def _changes(entry: Any) -> bool:
    """Return whether a command may change keys; PFCOUNT stores what it has counted."""
    return entry is not None and (entry.write or entry.name == "PFCOUNT")


def _keys_of(entry: Any, command: tuple[bytes, ...]) -> Sequence[bytes]:
    """Return the keys that a command names; none if it is refused for its number of arguments."""
    return entry.keys_of(command) if entry is not None and entry.fits(command) else ()

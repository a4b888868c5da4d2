"""Searches an order of the actions of a dialogue in which one server gives their replies.

It is the search of Wing and Gong, with times in place of an order of calls: each action gets a
moment between its call and its reply, and no earlier one than the action before. That lets the
claim say more than linearizability. If a write can't be durable sooner than 40 ms after it was
sent, it gets no earlier moment, and a reply that shows it after 2 ms has no place. So what a server
shows too early is found without a failure that loses it.

That is sound for a server that makes writes durable in the order of their execution, and holds a
reply until all that it shows is: each write has the moment of its commit.

A dialogue is short and mostly sequential, so a plain search with a memory of states is enough.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from harness.models.base import INCONSISTENT
from harness.redis.checkers.commands import error_in
from harness.redis.checkers.dialogue_actions import FLUSHES, UNKNOWN, Action

BUDGET: Final = 20_000  # states
FOREVER: Final = 1 << 60
FAST_CLOCK: Final = 0.7  # of its time-out a command waits at least, by any clock
NOTICED_US: Final = 25_000  # after which a prompt server knows that a client has left
CLEAN, MAYBE, TOUCHED = range(3)  # whether a watched key was changed
# Redis does not take what these do to a key for a change of it.
_UNNOTICED: Final = ("XREADGROUP", "XACK", "XCLAIM", "XAUTOCLAIM", "XGROUP", "XSETID")
_BLOCKING: Final = ("BLPOP", "BRPOP", "BLMOVE", "BZPOPMIN", "BZPOPMAX")


class Circumstances(NamedTuple):
    """`began_ms`: the servers' time at 0 µs. `durable`: returns the earliest time at which a write
    is durable that was sent at a time. `is_calm`: no fault may have made a transaction fail, or
    kept a client from its element. `several`: there are shards, which FLUSHALL does not reach.
    `spare_ms`: by so much the model's deadlines are wider than the clocks need. `lag_us`: within
    so much every node hears of a write, and of a slot that has moved; None if that is not known."""

    began_ms: int
    durable: Callable[[int], int]
    is_calm: bool
    several: bool
    spare_ms: int
    lag_us: int | None = None


class Guard(NamedTuple):
    """What a line watches, and whether it was changed."""

    keys: frozenset[bytes] = frozenset()
    state: int = CLEAN


class Place(NamedTuple):
    """A state of the search. `done`: by line, how many of its actions are. `data`: of the model.
    `tainted`: keys whose state is unknown, after a write that the model cannot explain."""

    done: tuple[int, ...]
    data: Any
    guards: tuple[Guard, ...]
    tainted: frozenset[bytes] = frozenset()


class TooHard(Exception):
    """The budget is spent."""


class Search:
    """`expected`: by step, replies that the model gave in the place of the one that was heard.
    `unlike`: the steps whose replies were left out, as the model may be wrong about this server.
    `unexplained_writes`: (step, command) for the writes among them that the server accepted.
    `wrote`: whether a write was answered."""

    def __init__(
        self, model: Any, lines: Sequence[Sequence[Action]], others: Sequence[Action],
        circumstances: Circumstances, tainting: Iterable[tuple[int, Any]] = (),
    ) -> None:  # fmt: skip
        """`others`: flushes of other dialogues, each of which may have reached this shard.
        `tainting`: the `unexplained_writes` of an earlier search. If there are any, such writes
        taint their keys, and replies about tainted keys are not checked."""
        self.unexplained_writes = dict.fromkeys(tainting)
        self._taints = bool(self.unexplained_writes)
        self.expected: dict[int, dict[Any, None]] = {}
        self.unlike: dict[int, None] = {}
        self.wrote = False
        self._model = model
        self._could: dict[tuple[Any, Any], bool] = {}
        self._own = len(lines)
        # Those without an answer differ only in when they were sent: earlier ones can go first.
        unanswered = sorted((a for a in others if a.answered is None), key=lambda a: a.sent)
        self._lines = [*lines, unanswered, *([a] for a in others if a.answered is not None)]
        self._at = circumstances

    def succeeds(self) -> bool:
        """Return whether there is an order. Raises `TooHard`."""
        count = len(self._lines)
        stack = [(Place((0,) * count, self._model.init(), (Guard(),) * count), -FOREVER)]
        reached: dict[Place, int] = {}  # the earliest moment at which each was
        while stack:
            place, moment = stack.pop()
            if reached.get(place, FOREVER) <= moment:
                continue
            reached[place] = moment
            if len(reached) > BUDGET:
                raise TooHard
            ahead = [
                (line, its[done])
                for line, (its, done) in enumerate(zip(self._lines, place.done, strict=True))
                if done < len(its)
            ]
            due = [a.answered for line, a in ahead if line < self._own and a.answered is not None]
            if not due:
                return True
            # What was answered first is tried first, so it is the last on the stack.
            for line, action in sorted(ahead, key=lambda each: -(each[1].answered or FOREVER)):
                latest = min(*due, FOREVER if action.answered is None else action.answered)
                if action.sent <= latest or action.is_late:
                    steps = self._steps(place, moment, line, action)
                    stack += [(after, at) for after, at in steps if at <= latest]
        return False

    def _steps(
        self, place: Place, moment: int, line: int, action: Action
    ) -> Iterator[tuple[Place, int]]:
        """Yield what may follow an action, each with the earliest moment that it can have."""
        done = (*place.done[:line], place.done[line] + 1, *place.done[line + 1 :])
        place = place._replace(done=done)
        if action.answered is None and line < self._own:
            yield place, moment
        moment = moment if action.is_late else max(moment, action.sent)
        if action.kind == "do" and action.flushes and self._at.several:
            yield place, moment
        for before, at in self._expiries(place, moment, line, action):
            guard = before.guards[line]
            if action.kind == "watch":
                keys = guard.keys | {key.encode() for key in action.commands}
                # Before Redis 7.0 a key that had expired counts as changed when it is deleted.
                unswept = before.data != place.data and not self._model.is_engine
                unsure = unswept or not before.tainted.isdisjoint(keys)
                yield _guarded(before, line, Guard(keys, max(guard.state, MAYBE * unsure))), at
            elif action.kind in ("unwatch", "doubt"):
                yield _guarded(before, line, Guard(state=action.kind == "doubt")), at
            elif action.kind == "nil":
                if guard.state != CLEAN or (guard.keys and not self._at.is_calm):
                    yield _guarded(before, line, Guard()), at
                else:
                    self._expect(action, "the replies of its commands")
            elif action.kind == "do":
                yield from self._executed(before, at, action)
            elif guard.state != TOUCHED or action.answered is None:
                yield from self._executed(_guarded(before, line, Guard()), at, action)
            else:
                self._expect(action, "nil, because a watched key was modified")

    def _expect(self, action: Action, reply: Any) -> None:
        self.expected.setdefault(action.step, {})[reply] = None

    # --- keys that expire

    def _named(self, place: Place, line: int, action: Action) -> set[bytes]:
        """Return the keys on which the reply of an action may depend."""
        if action.kind == "watch":
            return {key.encode() for key in action.commands}
        keys = {key.encode() for words in action.commands for key in self._model.keys_of(words)}
        return keys | place.guards[line].keys if action.kind in ("exec", "nil") else keys

    def _expiries(
        self, place: Place, moment: int, line: int, action: Action
    ) -> list[tuple[Place, int]]:
        """Return the places in which some keys of an action have expired before it. An expiry is
        a write like others, but WATCH takes a key for expired without deleting or showing it.

        An overdue key that is not watched may also remain, because a command need not read every
        key that it names: BLMOVE with an absent source ignores its destination. `_executed`
        rejects such a place if a command does read the key."""
        found = [(place, moment)]
        keys = self._named(place, line, action)
        watched = {"watch": keys, "do": set()}.get(action.kind, place.guards[line].keys)
        for item in place.data:
            if item.deadline is None or item.key not in keys or item.key in place.tainted:
                continue
            earliest = (item.deadline[0] + self._at.spare_ms - self._at.began_ms) * 1000
            if action.answered is not None and earliest > action.answered:
                continue
            expired = [
                (
                    _changed(before, tuple(i for i in before.data if i is not item), {item.key}),
                    max(at, earliest if action.kind == "watch" else self._at.durable(earliest)),
                )
                for before, at in found
            ]
            is_required = item.key in watched and self._is_overdue(item, action)
            found = expired if is_required else expired + found
        return found

    def _is_overdue(self, item: Any, action: Action) -> bool:
        """Return whether a key had certainly expired when an action was sent."""
        if item.deadline is None or action.is_late:
            return False
        latest: int = (item.deadline[1] - self._at.spare_ms - self._at.began_ms) * 1000
        return latest < action.sent

    def _reads(self, place: Place, action: Action, words: Any, items: set[Any]) -> bool:
        """Return whether a command reads the key of one of these items."""
        keys = {item.key for item in items.intersection(place.data)} - place.tainted
        if not keys:
            return False
        time_ms = self._at.began_ms + action.sent // 1000
        return not keys.isdisjoint(self._model.keys_read(place.data, words, time_ms))

    # --- commands

    def _executed(self, place: Place, moment: int, action: Action) -> Iterator[tuple[Place, int]]:
        places = [place]
        overdue = {item for item in place.data if self._is_overdue(item, action)}
        for words, reply in zip(action.commands, action.replies, strict=True):
            places = [each for each in places if not self._reads(each, action, words, overdue)]
            places = [after for each in places for after in self._one(each, action, words, reply)]
            waits = _waits_us(words) if action.kind == "do" and reply is None else None
            if waits is not None:
                moment = max(moment, action.sent + self._waited_us(action, waits))
        if self._is_over(action, moment):
            return
        for after in places:
            wrote = after.data != place.data
            self.wrote |= wrote and action.answered is not None and not action.flushes
            yield after, max(moment, self._at.durable(action.sent)) if wrote else moment

    def _waited_us(self, action: Action, waits_us: float) -> int:
        """Return for how long after it was sent a command that timed out found nothing."""
        if self._at.is_calm and not action.is_late:
            return round(waits_us * FAST_CLOCK)
        lag_us = self._at.lag_us
        return -FOREVER if lag_us is None or waits_us <= lag_us else round(waits_us) - lag_us

    def _is_over(self, action: Action, moment: int) -> bool:
        """Return whether a command can't be executed any more, as its client has left."""
        if action.left is None or not self._at.is_calm or self._at.lag_us is None:
            return False
        return moment > self._at.durable(action.left + NOTICED_US)

    def _one(self, place: Place, action: Action, words: Any, reply: Any) -> Iterator[Place]:
        """Yield the places after a command with a reply."""
        model, began_ms = self._model, self._at.began_ms
        if words[0] in FLUSHES:
            known = {item.key for item in place.data} - place.tainted
            yield _changed(place, model.init(), known)._replace(tainted=frozenset())
            return
        if self._taints and (after_taint := self._tainted(place, action, words)) is not None:
            yield after_taint
            return
        # A replica shows keys until the primary has deleted them, whatever the time is.
        called = began_ms - model.slack_ms if action.is_late else began_ms + action.sent // 1000
        returned = None if action.answered is None else began_ms + action.answered // 1000 + 2
        fits = False
        for variant in _variants(words, reply) if action.kind == "do" else [words]:
            after = model.step(
                place.data, "write", (variant, reply, called, returned), reply != UNKNOWN
            )
            for data in () if after is INCONSISTENT else getattr(after, "states", [after]):
                fits = True
                yield self._written(place, data, words)
        if fits:
            return
        expected = model.answer(place.data, words, (called,))
        if reply is None and _waits_us(words) is not None and error_in(expected):
            yield place  # the key got another type while the command waited
        elif action.is_script and error_in(reply) == "ERR" and not model.is_engine:
            yield place  # Redis has no other code there for what it refuses, as by an ACL
        elif not model.is_engine and self._is_unlike(action, words, reply):
            if not error_in(reply) and not model.reads("read", (words,)):
                self.unexplained_writes[action.step, words] = None
            yield from self._one(place, action, words, UNKNOWN)
        else:
            self._expect(action, (words, expected))

    def _tainted(self, place: Place, action: Action, words: Any) -> Place | None:
        """Return the place after a command whose effect is unknown; None if it is known."""
        # The model names no keys for a command with a wrong number of arguments.
        named = self._model.keys_of(words) or [w for w in words[1:] if isinstance(w, str)]
        keys = {key.encode() for key in named}
        if (action.step, words) not in self.unexplained_writes and place.tainted.isdisjoint(keys):
            return None
        if self._model.reads("read", (words,)):
            return place
        return _changed(place, place.data, keys, MAYBE)._replace(tainted=place.tainted | keys)

    def _is_unlike(self, action: Action, words: Any, reply: Any) -> bool:
        """Return whether a reply is of a kind that its command has in no state."""
        if (words, reply) not in self._could:
            self._could[words, reply] = self._model.could_answer(words, reply)
        if not self._could[words, reply]:
            self.unlike[action.step] = None
        return not self._could[words, reply]

    def _written(self, place: Place, data: Any, words: Any) -> Place:
        """Return the place after a command. One that may write may count as a change for those who
        watch its keys, also if all is as it was."""
        changed = (
            {item.key for item in set(place.data) ^ set(data)} if data != place.data else set()
        )
        if not self._model.reads("read", (words,)):
            named = {key.encode() for key in self._model.keys_of(words)}
            place = _changed(place, data, named | changed, MAYBE)
        return _changed(place, data, set() if words[0] in _UNNOTICED else changed)


def _guarded(place: Place, line: int, guard: Guard) -> Place:
    return place._replace(guards=(*place.guards[:line], guard, *place.guards[line + 1 :]))


def _changed(place: Place, data: Any, keys: set[bytes], state: int = TOUCHED) -> Place:
    """Return a place with other data, and tell those who watch some keys."""
    guards = tuple(
        guard._replace(state=state) if guard.state < state and guard.keys & keys else guard
        for guard in place.guards
    )
    return Place(place.done, data, guards, place.tainted)


def _waits_us(words: Any) -> float | None:
    """Return for how long a command blocks at most; None if it does not."""
    if words[0] in _BLOCKING:
        return float(words[-1]) * 1e6
    return int(words[2]) * 1e3 if words[:2] == ("XREAD", "BLOCK") else None


def _variants(words: Any, reply: Any) -> list[Any]:
    """Return the commands that one may have amounted to. One that has waited for several keys is
    served from the one that was written first, not from the first that it names."""
    if words[0] in _BLOCKING and isinstance(reply, tuple) and reply[0] in words[2:-1]:
        return [(words[0], reply[0], words[-1])]
    if words[0] in _BLOCKING and words[0] != "BLMOVE" and reply == UNKNOWN:
        return [(words[0], key, words[-1]) for key in words[1:-1]]
    return [words]

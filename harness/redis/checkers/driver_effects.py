"""Whether commands took effect that a driver sent, also those without an answer.

A driver that sends such a command again does it twice, or not: only the database knows. What it
holds later tells, such as a sum that is too high by just that amount, or a job that is there twice.
Where writes were lost, it tells nothing, and what was done before may be gone.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Any, Final

from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.script_events import as_sent

TAKE: Final = "return redis.call('LPOP', KEYS[1])"
ACQUIRE: Final = (  # returns 1, or the number of who has the lock, negative
    "return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) and 1 "
    "or -redis.call('GET', KEYS[1])"
)
RELEASE: Final = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0"
_NAMES: Final = {hashlib.sha1(text.encode()).hexdigest(): text for text in (TAKE, ACQUIRE, RELEASE)}


def changed(reply: Any) -> bool:
    """Return whether a reply says that the command has changed something."""
    return reply is not None and (not isinstance(reply, int) or reply > 0)


def words_of(pair: Pair) -> tuple[str, ...]:
    """Return the words of a recorded command."""
    return tuple(as_sent(pair.invoke.value[1][0]))


def reply_to(pair: Pair) -> Any:
    """Return the reply to a recorded command, None without one."""
    return pair.value[1][1]


def is_answered(pair: Pair) -> bool:
    """Return whether a command has a reply that is known."""
    return pair.type == "ok" and pair.invoke.f != "other"


def _name_of(words: Sequence[str]) -> str:
    """Return the name of a command, or the text of its script."""
    return _NAMES.get(words[1], "") if words[0] == "EVALSHA" else words[0]


class _Holds:
    """Who had a lock, as far as others were refused. What refuses nobody has no effect."""

    def __init__(self) -> None:
        self._since: dict[str, int] = {}  # index from which owners knew that they had it,
        self._until: dict[str, int] = {}  # and until which
        self._named: list[tuple[str, int, int]] = []  # whom a reply named, with its indices

    def add(self, name: str, pair: Pair) -> None:
        """Add an answered call that acquires or releases the lock."""
        assert pair.done is not None
        began, ended, reply = pair.invoke.index, pair.done.index, reply_to(pair)
        if name == RELEASE:
            self._until[words_of(pair)[-1]] = ended
        elif reply < 0:
            self._named.append((str(-reply), began, ended))
        else:
            self._since.setdefault(words_of(pair)[-2], began)

    def unknown_to(self, owner: str) -> bool:
        """Return whether somebody was refused for an owner who did not know that he had it."""
        since, until = self._since.get(owner, OPEN), self._until.get(owner, OPEN)
        return any(
            each == owner and (ended < since or began > until) for each, began, ended in self._named
        )


class _Sums:
    """Which increments without an answer took effect, as far as later sums tell."""

    def __init__(self, amounts: Sequence[int], surplus: Iterable[int]) -> None:
        """`amounts`: of increments without an answer. `surplus`: by how much sums were higher than
        the answered ones explain."""
        self._amounts = amounts
        self._surplus = {each for each in surplus if each}
        sums = _sums_of(amounts)
        self._explained = all(each > 0 and sums >> each & 1 for each in self._surplus)

    def took(self, amount: int) -> bool | None:
        """Return whether an increment took effect; None if others explain the sums as well."""
        if not self._explained:
            return None
        others = list(self._amounts)
        others.remove(amount)
        sums = _sums_of(others)
        if any(not sums >> each & 1 for each in self._surplus):
            return True
        return None if any(sums << amount >> each & 1 for each in self._surplus) else False


def _sums_of(amounts: Iterable[int]) -> int:
    """Return the sums of all selections of some amounts, as a number with a bit for each."""
    sums = 1
    for amount in amounts:
        sums |= sums << amount
    return sums


class Effects:
    """What happened to one key."""

    def __init__(self, pairs: Sequence[Pair], shaken: int) -> None:
        """`pairs`: all commands that use the key. `shaken`: until which index of the history some
        of its writes were lost, or may have been; -1 if none were."""
        self._shaken = shaken
        self._open: Counter[str] = Counter()  # commands without an answer, by name
        self._added: Counter[str] = Counter()  # elements, by how often somebody was told so
        self._seen: Counter[str] = Counter()  # elements, by how often they were taken or are left
        self._holds = _Holds()
        sums = [(0, 0)]  # with what was added to get there
        amounts = []
        for p in pairs:
            words, reply = words_of(p), reply_to(p)
            name, last = _name_of(words), words[-1]
            if p.type == "fail":
                continue
            if not is_answered(p):
                self._open[name] += 1
                if name == "INCRBY":
                    amounts.append(int(last))
            elif name in ("RPUSH", "SADD"):
                self._added[last] += reply != 0
            elif name in ("LRANGE", "SMEMBERS"):
                self._seen.update(reply or ())
            elif name == TAKE and reply is not None:
                self._seen[str(reply)] += 1
            elif name in (ACQUIRE, RELEASE):
                self._holds.add(name, p)
            elif name in ("INCRBY", "GET") and reply is not None:
                sums.append((int(reply), int(last) if name == "INCRBY" else 0))
        sums.sort(key=lambda each: (each[0], -each[1]))  # a sum is read after it was made
        surplus = (now - by - before for (before, _), (now, by) in pairwise(sums))
        self._sums = _Sums(amounts, surplus)

    def took(self, pair: Pair) -> bool | None:
        """Return whether a command took effect for good, None if that is not known."""
        if pair.type == "fail" or (is_answered(pair) and not changed(reply_to(pair))):
            return False
        if is_answered(pair):
            return True if pair.invoke.index > self._shaken else None
        if self._shaken >= 0:
            return None
        words = words_of(pair)
        name, last = _name_of(words), words[-1]
        gone = sum((self._added - self._seen).values())  # taken by those without an answer
        if name == "INCRBY":
            return self._sums.took(int(last))
        if name in ("RPUSH", "SADD"):
            return self._seen[last] > self._added[last] or (
                None if self._open[TAKE] > gone else False
            )
        if name == TAKE and (gone == 0 or gone >= self._open[TAKE]):
            return gone > 0
        return self._holds.unknown_to(words[-2]) if name == ACQUIRE else None

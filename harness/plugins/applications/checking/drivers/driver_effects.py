"""Infers whether the commands that a driver sent took effect, including those without a reply.

A retry applies a command twice only if the first attempt took effect, which only the database's
later state shows: a counter that is too high by exactly that amount, or a job that is queued twice.
After lost writes to a key, its state proves nothing, and earlier effects may be gone.
"""

import hashlib
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Any, Final

from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.plugins.applications.history.script_events import strip_call_numbers

POP_JOB_SCRIPT: Final = "return redis.call('LPOP', KEYS[1])"
ACQUIRE: Final = (  # returns 1, or the negated id of the lock's owner
    "return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) and 1 "
    "or -redis.call('GET', KEYS[1])"
)
RELEASE: Final = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0"
_SCRIPTS_BY_SHA: Final = {
    hashlib.sha1(text.encode()).hexdigest(): text for text in (POP_JOB_SCRIPT, ACQUIRE, RELEASE)
}


def reports_change(reply: Any) -> bool:
    """Return whether a reply indicates that the command changed something."""
    return reply is not None and (not isinstance(reply, int) or reply > 0)


def command_of(pair: Pair) -> tuple[str, ...]:
    """Return the name and arguments of a recorded command."""
    return tuple(strip_call_numbers(pair.invoke.value[1][0]))


def reply_to(pair: Pair) -> Any:
    """Return the reply to a recorded command, or None if there was no reply."""
    return pair.value[1][1]


def is_answered(pair: Pair) -> bool:
    """Return whether the history contains the reply to a command."""
    return pair.type == "ok" and pair.invoke.f != "other"


def _command_name_or_script(args: Sequence[str]) -> str:
    """Return the name of a command, or the text of its script."""
    return _SCRIPTS_BY_SHA.get(args[1], "") if args[0] == "EVALSHA" else args[0]


class _LockOwners:
    """Infers who held a lock from failed acquire attempts, whose replies name the current owner.

    An acquisition that blocks no other client counts as having no effect.
    """

    def __init__(self) -> None:
        # The history indices between which each owner knew that it held the lock.
        self._known_held_since: dict[str, int] = {}
        self._known_held_until: dict[str, int] = {}
        # For each failed acquire: the owner in its reply, and its invocation and completion index.
        self._rejections: list[tuple[str, int, int]] = []

    def add(self, name: str, pair: Pair) -> None:
        """Record an acquire or release that got a reply."""
        assert pair.done is not None
        began, ended, reply = pair.invoke.index, pair.done.index, reply_to(pair)
        if name == RELEASE:
            self._known_held_until[command_of(pair)[-1]] = ended
        elif reply < 0:
            self._rejections.append((str(-reply), began, ended))
        else:
            self._known_held_since.setdefault(command_of(pair)[-2], began)

    def held_lock_unknowingly(self, owner: str) -> bool:
        """Return whether a failed acquire shows that `owner` held the lock without knowing it."""
        since, until = (
            self._known_held_since.get(owner, OPEN),
            self._known_held_until.get(owner, OPEN),
        )
        return any(
            each == owner and (ended < since or began > until)
            for each, began, ended in self._rejections
        )


class _IndeterminateIncrements:
    """Infers from later counter values which indeterminate increments took effect.

    Example: increments by 1, 2 and 4 got no reply, and the counter later jumps by 5 more than the
    acknowledged increments explain. Only 1 + 4 gives 5, so these two took effect and the increment
    by 2 did not.
    """

    def __init__(self, amounts: Sequence[int], surplus: Iterable[int]) -> None:
        """Prepare the subset-sum analysis.

        Args:
            amounts: The amounts of the indeterminate increments.
            surplus: The jumps in the counter that the acknowledged increments do not explain.
        """
        self._amounts = amounts
        self._surplus = {each for each in surplus if each}
        sums = _subset_sums(amounts)
        self._explained = all(each > 0 and sums >> each & 1 for each in self._surplus)

    def took_effect(self, amount: int) -> bool | None:
        """Return whether an increment took effect; None if the values do not decide it."""
        if not self._explained:
            return None
        others = list(self._amounts)
        others.remove(amount)
        sums = _subset_sums(others)
        # An increment took effect if some jump cannot be explained without it, and did not if no
        # jump can be explained with it.
        if any(not sums >> each & 1 for each in self._surplus):
            return True
        return None if any(sums << amount >> each & 1 for each in self._surplus) else False


def _subset_sums(amounts: Iterable[int]) -> int:
    """Return all subset sums of `amounts` as a bit set: bit n is set if n is a sum."""
    sums = 1
    for amount in amounts:
        sums |= sums << amount
    return sums


class EffectInference:
    """Decides which commands on one key took effect."""

    def __init__(self, pairs: Sequence[Pair], uncertain_until: int) -> None:
        """Analyze the commands on a key.

        Args:
            pairs: All commands that use the key.
            uncertain_until: The history index until which writes to the key may have been lost; -1
                if none were.
        """
        self._uncertain_until = uncertain_until
        self._unanswered_counts: Counter[str] = Counter()  # commands without a reply, by name
        self._added: Counter[str] = Counter()  # acknowledged additions per element
        self._seen: Counter[str] = Counter()  # times each element was popped or read at the end
        self._lock_owners = _LockOwners()
        counter_values = [(0, 0)]  # (counter value, the increment that produced it)
        amounts = []
        for p in pairs:
            args, reply = command_of(p), reply_to(p)
            name, last = _command_name_or_script(args), args[-1]
            if p.type == "fail":
                continue
            if not is_answered(p):
                self._unanswered_counts[name] += 1
                if name == "INCRBY":
                    amounts.append(int(last))
            elif name in ("RPUSH", "SADD"):
                self._added[last] += reply != 0
            elif name in ("LRANGE", "SMEMBERS"):
                self._seen.update(reply or ())
            elif name == POP_JOB_SCRIPT and reply is not None:
                self._seen[str(reply)] += 1
            elif name in (ACQUIRE, RELEASE):
                self._lock_owners.add(name, p)
            elif name in ("INCRBY", "GET") and reply is not None:
                counter_values.append((int(reply), int(last) if name == "INCRBY" else 0))
        # An increment precedes reads of its result.
        counter_values.sort(key=lambda each: (each[0], -each[1]))
        surplus = (now - by - before for (before, _), (now, by) in pairwise(counter_values))
        self._increments = _IndeterminateIncrements(amounts, surplus)

    def took_effect(self, pair: Pair) -> bool | None:
        """Return whether a command had a lasting effect; None if that is not known."""
        if pair.type == "fail" or (is_answered(pair) and not reports_change(reply_to(pair))):
            return False
        if is_answered(pair):
            return True if pair.invoke.index > self._uncertain_until else None
        if self._uncertain_until >= 0:
            return None
        args = command_of(pair)
        name, last = _command_name_or_script(args), args[-1]
        # Elements that were added but never seen must have been popped by commands without a reply.
        missing_count = sum((self._added - self._seen).values())
        if name == "INCRBY":
            return self._increments.took_effect(int(last))
        if name in ("RPUSH", "SADD"):
            return self._seen[last] > self._added[last] or (
                None if self._unanswered_counts[POP_JOB_SCRIPT] > missing_count else False
            )
        if name == POP_JOB_SCRIPT and (
            missing_count == 0 or missing_count >= self._unanswered_counts[POP_JOB_SCRIPT]
        ):
            return missing_count > 0
        return self._lock_owners.held_lock_unknowingly(args[-2]) if name == ACQUIRE else None

"""Lost writes, grouped by the term of a primary and by key pattern.

A check stores these records in its evidence, under `terms`. The report and the terminal print them.
"""

from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

import msgspec

from harness.wording.sentences import format_count

# The effects of a loss on a key that exists both with and without the lost writes.
Change = Literal["reverted", "ttl-reverted", "group-reverted", "pending-again"]
Effect = Literal["missing", "came-back"] | Change

MAX_PATTERN_CHARS: Final = 48
_TTL_UNITS: Final = ("days", 86_400), ("h", 3600), ("min", 60)
_EFFECT_PHRASES: Final = {  # (singular, plural)
    "missing": ("is missing", "are missing"),
    "reverted": ("reverted", "reverted"),
    "came-back": ("came back", "came back"),
    "ttl-reverted": ("lost a TTL change", "lost a TTL change"),
    "group-reverted": ("lost a consumer group change", "lost consumer group changes"),
    "pending-again": ("has entries that are pending again", "have entries that are pending again"),
    None: ("lost a write", "lost writes"),
}


class Successor(NamedTuple):
    """The primary that began without a lost write. `Term` documents the two flags."""

    node: str
    at_s: float
    has_moved: bool = False
    has_restarted: bool = False

    def clause(self, writer: str) -> str:
        """Return a clause that follows the acknowledgement of the write by the node `writer`."""
        what = f"was {'primary again' if self.node == writer else 'promoted'}"
        if self.has_moved:
            what = "led to a new primary"
        elif self.has_restarted and self.node != writer:
            what = "restarted"
        return f"; {self.node} {what} at {self.at_s:.3f} s"


class KeyGroup(msgspec.Struct, kw_only=True):
    """Keys with similar names on which lost writes had the same effect.

    Attributes:
        name: The pattern of the key names, with * for the parts that differ.
        count: The number of keys.
        keys: The key names, truncated if there are many.
        writes: The number of lost writes to these keys.
        first: The first of the lost writes.
        effect: What the loss did to the keys; None if that is not known.
        ttl_s: The longest TTL of any key after a lost write; None if a key has no TTL.
    """

    name: str
    count: int = 0
    keys: list[str] = []
    writes: int = 0
    first: str
    effect: Effect | None = None
    ttl_s: int | None = None

    @property
    def ttl(self) -> str:
        """The longest TTL as a text; empty if it is not known."""
        if self.ttl_s is None:
            return "none" if self.effect else ""
        unit, seconds = next((each for each in _TTL_UNITS if self.ttl_s >= 2 * each[1]), ("s", 1))
        return f"{round(self.ttl_s / seconds)} {unit}"

    def __str__(self) -> str:
        name = self.keys[0] if self.count == 1 else self.name
        if len(name) > MAX_PATTERN_CHARS or not name.isprintable():
            name = self.name[:MAX_PATTERN_CHARS].encode("unicode_escape").decode()
            if len(self.name) > MAX_PATTERN_CHARS:
                name += "…"
        deleted = "deleted " if self.effect == "came-back" else ""
        verb = _EFFECT_PHRASES[self.effect]
        if self.count == 1:
            return f"the {deleted}key {name} {verb[0]}"
        return f"{self.count:,} {deleted}{name} keys {verb[1]}"


class Term(msgspec.Struct, kw_only=True):
    """The lost writes that a node acknowledged during one term as the primary.

    Attributes:
        from_s: When the first lost write was acknowledged.
        until_s: When the last lost write was acknowledged.
        next: The first primary that lacked the writes, and when it was promoted or restarted.
        faults: The faults that were active meanwhile, each with its number and start time.
        alike: The groups of affected keys, long-lived keys first.
        others: The number of affected keys that are in none of these groups.
        has_moved: Whether the next primary is another server behind the same name.
        has_restarted: Whether the next primary began with a restart.
    """

    node: str
    from_s: float
    until_s: float
    writes: int
    next: tuple[str, float] | None
    faults: list[tuple[str, int, float]]
    alike: list[KeyGroup]
    others: int = 0
    has_moved: bool = False
    has_restarted: bool = False

    @property
    def acknowledged(self) -> str:
        begin, end = f"{self.from_s:.3f} s", f"{self.until_s:.3f} s"
        when = f"at {end}" if begin == end else f"from {begin} to {end}"
        return f"acknowledged by {self.node} {when}"

    @property
    def during(self) -> str:
        """The word that introduces the faults in a sentence: `during` or `after`.

        It is `after` if a stale primary acknowledged the writes after its successor's promotion,
        because the faults may have ended by then.
        """
        return "after" if self.next is not None and self.next[1] < self.from_s else "during"

    @property
    def then(self) -> str:
        """A clause that names the next primary; empty if none is known."""
        if self.next is None:
            return ""
        return Successor(*self.next, self.has_moved, self.has_restarted).clause(self.node)


def describe_groups(groups: Sequence[KeyGroup], max_groups: int, others: int = 0) -> str:
    """Summarize groups: `4 session:* keys reverted, and 7 other keys lost writes`.

    At most `max_groups` groups are named. `others` counts keys that are in none of `groups`.
    """
    others += sum(group.count for group in groups[max_groups:])
    rest = [f"and {format_count(others, 'other key')} lost writes"] if others else []
    return ", ".join([*map(str, groups[:max_groups]), *rest])

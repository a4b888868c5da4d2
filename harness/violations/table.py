"""Loads the files table.toml, which have one entry for each type of violation."""

import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Final, Literal, Self, get_args

from harness.verdicts import Basis
from harness.violations.plugin_tables import read_table, with_plugin_entries

Rank = Literal["crash", "lost", "wrong", "order", "time"]
# The ranks of violations, the most severe first. A crash comes first because it often causes the
# other violations.
RANKS: Final[Sequence[Rank]] = get_args(Rank)


class ViolationType(str):
    """A type of violation, loaded from table.toml, which documents the attributes.

    The string value is the type's `kind`: the text by which released versions identify it. It is a
    string because users' programs use constants such as `claims.set.LOST` as keys of
    `evidence["violations"]`. Several types can share a `kind`, so compare types by `id`.
    """

    __slots__ = (
        "basis",
        "heading",
        "id",
        "many",
        "min_operations",
        "missing",
        "noun",
        "one",
        "rank",
        "sentence",
        "summary",
    )

    id: str
    rank: Rank
    basis: Basis | None
    missing: bool
    min_operations: int
    noun: str
    one: str
    many: str
    sentence: str
    heading: str
    summary: str

    def __new__(
        cls,
        id: str,
        kind: str = "",
        *,
        rank: Rank = "wrong",
        basis: Basis | None = None,
        missing: bool = False,
        noun: str = "key",
        one: str = "",
        many: str = "",
        sentence: str = "",
        heading: str = "",
        summary: str = "",
        min_operations: int = 1,
    ) -> Self:
        self = super().__new__(cls, kind or id)
        self.id, self.rank, self.missing, self.noun = id, rank, missing or rank == "lost", noun
        self.one, self.many = one, many or kind or id
        self.sentence, self.heading, self.summary = sentence, heading, summary
        self.basis, self.min_operations = basis, min_operations
        return self

    @property
    def kind(self) -> str:
        return str(self)

    def counted(self, count: int) -> str:
        """Format a number of violations: `2 acknowledged writes are lost`."""
        return f"{count:,} {(self.one if count == 1 else '') or self.many}"


def _split(text: str) -> tuple[str, dict[str, str]]:
    """Return the text before the first type, and the text of each type by its id."""
    head, *parts = re.split(r"\n\[types\.([\w-]+)\]\n", text)
    return head, dict(zip(parts[::2], parts[1::2], strict=True))


def _parse_plugin_table(text: str) -> tuple[dict[str, str], dict[str, str]]:
    head, sections = _split(text)
    return tomllib.loads(head)["after"], sections


class _Types(Mapping[str, ViolationType]):
    """The types by id. Each is parsed on first use, because a check of a file needs only one."""

    def __init__(self, text: str) -> None:
        self._head, own = _split(text)
        self._sections = with_plugin_entries(own, "table.toml", _parse_plugin_table)
        self._parsed: dict[str, ViolationType] = {}

    def __getitem__(self, id: str) -> ViolationType:
        if id not in self._parsed:
            self._parsed[id] = ViolationType(id, **tomllib.loads(self._sections[id]))
        return self._parsed[id]

    def __iter__(self) -> Iterator[str]:
        return iter(self._sections)

    def __len__(self) -> int:
        return len(self._sections)

    @cached_property
    def by_kind(self) -> Mapping[str, ViolationType]:
        """The types by their `kind` text. If several types share one, it stands for the first."""
        others = tomllib.loads(self._head)["other-kinds"]
        found = {each.kind: each for each in reversed([*self.values()])}
        return found | {kind: self[id] for kind, id in others.items()}


TYPES: Final = _Types(read_table("table.toml"))


def type_of(kind: str, id: str = "") -> ViolationType:
    """Return the type of a violation by its `id` or, without one, by its `kind`.

    A user's check can report kinds that the table lacks. Their id is derived from the kind.
    """
    known = TYPES.get(id) if id else TYPES.by_kind.get(kind)
    return known or ViolationType(id or slug(kind) or kind, kind)


def format_violation_count(count: int, kind: str) -> str:
    """Format a number of violations of the type that `kind` identifies."""
    return type_of(kind).counted(count)


def slug(text: str) -> str:
    """Return a text as lower-case words joined by hyphens."""
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")

"""The definition of a mutant, for mutation testing of the MemoryDB reference."""

from typing import NamedTuple


class Mutant(NamedTuple):
    """A source change that introduces a defect, and the test that must detect the defect.

    `old` and `new` are parsed as syntax trees, so layout and comments do not matter.

    Attributes:
        place: The function (`Class.method` or `module.function`) to change. Exactly one
            definition in the sources must match.
        old: An expression or statements that occur exactly once in that definition.
        new: The code that replaces `old`.
        test: A test file and, after `::`, a test's name or a prefix of the name.
    """

    place: str
    old: str
    new: str
    test: str

"""Decides whether two replies to a command differ in something that the command specifies.

These are the limits of the model; two binaries need no rules (`variation.py`). RESP types count,
but error messages, the order of sets, the notation of fractions and the passing of time do not.
"""

import math
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from harness.plugins.fuzzers.differential.actions import name_of, quoted
from harness.plugins.fuzzers.generation.arguments import LOWER_CASE_SHARES
from harness.redis.command_table import COMMANDS, WHOLE_KEY_READS
from harness.redis.resp import Command, Tree

# Commands and options, as in `Scope.excluded`, whose results depend on encodings, on the clock or
# on chance, or that overwrite the counters from which the lag of a consumer group is computed.
UNSPECIFIED: Final = (
    "DUMP", "RESTORE", "OBJECT", "MEMORY", "DBSIZE", "RANDOMKEY", "PFDEBUG", "XADD *", "XADD ~",
    "XTRIM ~", "COPY DB", "XADD IDMP", "XADD IDMPAUTO", "XNACK",
    "XCLAIM LASTID", "XIDMPRECORD", "INCREX BYFLOAT",
    "XGROUP ENTRIESREAD", "XSETID ENTRIESADDED", "XSETID MAXDELETEDID",
)  # fmt: skip
_SAMPLES: Final = (b"SPOP", b"SRANDMEMBER", b"HRANDFIELD", b"ZRANDMEMBER")
_UNORDERED: Final = re.compile(r"H?KEYS|HVALS|HGETALL|S(DIFF|INTER|MEMBERS|UNION)|.?SCAN")
_GEO_SEARCH: Final = re.compile(r"GEO(RADIUS|SEARCH).*")
_TIMES: Final = re.compile(r"H?(P?)(TTL|EXPIRETIME)")
_DIGITS: Final = re.compile(rb"[-+ ]?[0-9]+")
_HAS_FRACTIONS: Final = re.compile(r"B?Z.*|GEO.*|.*FLOAT|INCREX")
# Fields of XINFO that describe the encoding, or whose meaning has changed between versions.
_LOCAL_FIELDS: Final = frozenset(
    {
        b"radix-tree-keys",
        b"radix-tree-nodes",
        b"entries-read",
        b"idle",
        b"inactive",
        b"seen-time",
        b"active-time",
    }
)
NOTE: Final = ord("?")  # not a RESP type, but a description of something other than a reply
_ARRAY, _INTEGER = b"*:"
_MAX_COUNT_DIGITS: Final = 9
_MAX_SHOWN_CHARS: Final = 200


class ReplyDifference(NamedTuple):
    """The parts of two replies that differ, and the field of XINFO that contains them."""

    expected: Tree
    actual: Tree
    field: str = ""


def is_error(reply: Tree) -> bool:
    return reply[0] in b"-!"


def is_specified(command: Command) -> bool:
    """Return whether a command's options leave only one correct result."""
    name = name_of(command)
    options = [a.upper() for a in command[1:] if a.isupper() or a.upper() in LOWER_CASE_SHARES]
    if len(set(options)) < len(options) and not name.startswith(("BITFIELD", "LMOVE", "BLMOVE")):
        return False  # servers reject a repeated option, or use either of its values
    counts = command[6:] if name == "XAUTOCLAIM" else command[:0]
    if command[0] in _SAMPLES:
        counts = command[2:-1]
    if any(len(each) > _MAX_COUNT_DIGITS for each in counts):
        return False  # patch releases have added limits
    if name.startswith("SORT"):  # the order of ties and of sets is arbitrary, and ALPHA has locales
        is_alpha = b"ALPHA" in options
        if b"STORE" in options:
            return not (is_alpha and b"BY" in options)
        return not is_alpha and all(b"*" in each for each in value_of(b"BY", command))
    if name.endswith("SCAN") and _UNORDERED.fullmatch(name):  # other cursors come from replies
        is_type = all(
            each.decode("latin-1") in WHOLE_KEY_READS for each in value_of(b"TYPE", command)
        )
        return is_type and command[1 if name == "SCAN" else 2 :][:1] == (b"0",)
    if _GEO_SEARCH.fullmatch(name):  # members at equal distances are cut off arbitrarily
        return b"COUNT" not in options
    idle = command[4:5] if name.endswith("CLAIM") else value_of(b"IDLE", command)
    return not any(each.isdigit() and 0 < int(each) < 1000 for each in idle)


def value_of(option: bytes, command: Command) -> Command:
    return command[command.index(option) + 1 :][:1] if option in command else ()


def keys_of(command: Command) -> list[bytes]:
    keys = [command[at] for at in COMMANDS.find(command).key_positions(command)]
    if command[0] == b"SORT":  # its key specification cannot express the destination
        keys += value_of(b"STORE", command)
    return list(dict.fromkeys(keys))


def has_shortest_ttl(command: Command) -> bool:
    """Return whether a command expires a key or fields after 1 ms, which a comparison awaits."""
    return command[0].endswith(b"PEXPIRE") and command[2:3] == (b"1",)


def population_read(command: Command) -> Command | None:
    """Return the read that lists everything from which a command chooses at random."""
    if command[0] not in _SAMPLES or len(command) < 2:
        return None
    return command[0].replace(b"SPOP", b"SRANDMEMBER"), command[1], b"1000000", *command[3:]


class ReplyRules:
    """Compares the replies to one command.

    Args:
        slack_ms: The most by which the times of two executions of any command have differed.
        population: The expected reply to the command's `population_read`.
    """

    def __init__(self, command: Command, slack_ms: int, population: Tree | None = None) -> None:
        self._command, self._name = command, name_of(command)
        self._slack_ms, self._population = slack_ms, population

    def difference(self, expected: Tree, actual: Tree) -> ReplyDifference | None:
        if expected == actual or (is_error(expected) and is_error(actual)):
            return None
        if self._name.startswith("XINFO"):
            return self._in_fields(expected, actual)
        return None if self._agree(expected, actual) else ReplyDifference(expected, actual)

    def _agree(self, expected: Tree, actual: Tree) -> bool:
        name = self._name
        if expected[0] != actual[0] or type(expected[1]) is not type(actual[1]):
            return False
        if self._population is not None:
            return self._is_sample(expected, actual, self._items(self._population))
        if name.endswith("SCAN") and _UNORDERED.fullmatch(name) and len(parts_of(actual)) == 2:
            (end, expected), (actual_end, actual) = parts_of(expected), parts_of(actual)
            if not end[1] == actual_end[1] == b"0":
                return True  # the contents of a single page are arbitrary
        if _UNORDERED.fullmatch(name) or _GEO_SEARCH.fullmatch(name):
            expected, actual = (
                (_ARRAY, sorted(self._items(each), key=repr)) for each in (expected, actual)
            )
        if times := _TIMES.fullmatch(name):
            return self._equal(expected, actual, self._slack_ms // (1 if times[1] else 1000) + 1)
        if name == "XPENDING" or b"CLAIM" in self._command:
            return self._equal(_without_times(expected), _without_times(actual))
        return self._equal(expected, actual)

    def _items(self, reply: Tree) -> list[Tree]:
        """Return the elements of a reply, with each field or member joined with its value."""
        if not isinstance(parts := reply[1], list):
            return [reply]
        options = set(self._command[2:])
        has_pairs = bool(options & {b"WITHVALUES", b"WITHSCORES"}) or (
            self._name in ("HGETALL", "HSCAN", "ZSCAN") and not options & {b"NOVALUES", b"NOSCORES"}
        )
        if not has_pairs or any(map(parts_of, parts)):
            return parts
        return [(_ARRAY, parts[at : at + 2]) for at in range(0, len(parts), 2)]

    def _is_sample(self, expected: Tree, actual: Tree, population: Sequence[Tree]) -> bool:
        items = self._items(actual)
        may_repeat = b"".join(self._command[2:3]).startswith(b"-")
        return (
            len(parts_of(actual)) == len(parts_of(expected))
            and (may_repeat or len(set(map(repr, items))) == len(items))
            and all(i in population or any(self._equal(p, i) for p in population) for i in items)
        )

    def _in_fields(self, expected: Tree, actual: Tree, field: str = "") -> ReplyDifference | None:
        """Compare replies to XINFO by the fields that both have, since versions add fields."""
        one, other = _fields(expected), _fields(actual)
        if one and other and expected[0] == actual[0]:
            shared = [name for name in one if name in other and name not in _LOCAL_FIELDS]
            found = [self._in_fields(one[name], other[name], name.decode()) for name in shared]
        elif any(map(_fields, parts := parts_of(expected))) and len(parts) == len(parts_of(actual)):
            found = list(map(self._in_fields, parts, parts_of(actual), strict=False))
        elif field == "lag" and not (expected[1] and actual[1]):
            return None  # a server may decline to compute the lag
        elif self._equal(_without_times(expected), _without_times(actual)):
            return None
        else:
            return ReplyDifference(expected, actual, field)
        return next(filter(None, found), None)

    def _equal(self, expected: Tree, actual: Tree, tolerance: int = 0) -> bool:
        (kind, one), (other_kind, other) = expected, actual
        if kind != other_kind or one == other:
            return kind == other_kind
        if isinstance(one, list) and isinstance(other, list):
            return len(one) == len(other) and all(
                self._equal(*pair, tolerance) for pair in zip(one, other, strict=True)
            )
        if not isinstance(one, bytes) or not isinstance(other, bytes):
            return False
        if kind == _INTEGER:
            return one.isdigit() and other.isdigit() and abs(int(one) - int(other)) <= tolerance
        return bool(_HAS_FRACTIONS.fullmatch(self._name)) and self._same_number(one, other)

    def _same_number(self, one: bytes, other: bytes) -> bool:
        """Allow for notation, and for the rounding of fractions, which depends on the machine."""
        if _DIGITS.fullmatch(one) and _DIGITS.fullmatch(other):  # perhaps members, and not scores
            return {one, other} == {b"0", b"-0"}
        try:
            numbers = float(one), float(other)
        except ValueError:
            return False
        if all(each.is_integer() for each in numbers):
            return numbers[0] == numbers[1]
        return math.isclose(*numbers, abs_tol=0.0002 if self._name.startswith("GEO") else 0)


def parts_of(reply: Tree) -> list[Tree]:
    return reply[1] if isinstance(reply[1], list) else []


def _fields(reply: Tree) -> dict[bytes, Tree]:
    """Return the fields of a stream, group or consumer; none for any other part of a reply."""
    parts = parts_of(reply)
    if not parts or parts[0][1] not in (b"length", b"name"):
        return {}
    pairs = zip(parts[::2], parts[1::2], strict=False)
    return {name: value for (_, name), value in pairs if isinstance(name, bytes)}


def _without_times(reply: Tree) -> Tree:
    """Remove the time from each pending entry, which ends with a time and a delivery count."""
    parts = [_without_times(each) for each in parts_of(reply)]
    if len(parts) > 2 and parts[-2][0] == parts[-1][0] == _INTEGER:
        del parts[-2]
    return (reply[0], parts) if parts else reply


def describe(reply: Tree) -> str:
    """Return a reply as short text that distinguishes all RESP types."""
    kind, content = chr(reply[0]), reply[1]
    if content is None or kind == "_":
        return "a nil array" if kind == "*" else "nil"
    label = {
        "-": "the error ",
        "+": "the status ",
        ",": "the double ",
        "~": "the set ",
        "%": "the map ",
    }.get(kind, "")
    if isinstance(content, list):
        text = f"[{', '.join(map(describe, content))}]"
    elif reply[0] == NOTE:
        text = content.decode()
    else:
        text = quoted(content)
        text = f'"{text}"' if kind == "$" and not text.startswith('"') else text
    return label + text[:_MAX_SHOWN_CHARS] + ("…" if len(text) > _MAX_SHOWN_CHARS else "")

"""Recognizes the usual lock scripts by their source.

A trace lists a script's commands without their replies, and some runs have no traces. The source
supplies the missing facts, such as which reply means that SET NX succeeded.
"""

import re
from functools import lru_cache
from typing import Final, NamedTuple

from harness.plugins.applications.history.script_source import may_compute_commands
from harness.plugins.applications.recording.locks.commands import IRRELEVANT, MS, SECOND

MAX_SOURCE_CHARS: Final = 2000  # a longer script has too many branches to be read this way
_CALL: Final = r"(?:redis|server)\.p?call\( ?"
_SET: Final = rf"{_CALL}'set(?:nx)?'(?:[^()]|\([^()]*\))*\)"
_IN_BRANCH: Final = r"(?:(?!\b(?:else|elseif|end|return)\b).)*"
_IF_SET: Final = (
    rf"(?:if \(?{_SET}(?: ?== ?1)?\)?|local (\w+) ?= ?{_SET};? if \(?\1(?: ?== ?1)?\)?) then"
)
_RETURNS_SET: Final = re.compile(rf"return {_SET}")
_RETURNS_ONE_IF_SET: Final = re.compile(
    rf"{_IF_SET}{_IN_BRANCH}return (?:1|true|{_CALL}'(?:incr|p?expire)'[^)]*\));? (?:else|end)"
    r"(?: return (?:0|false|nil);?)?(?: end;?)?$"
)
_IF_ABSENT: Final = re.compile(
    rf"if \(?{_CALL}'exists'[^)]*\) ?(?:== ?1\)? then return|== ?0\)? then{_IN_BRANCH}'set')"
)
_COMPARES: Final = re.compile(r"argv\[\w+\] ?[=~]=|[=~]= ?argv\[")
_COMPARES_CONSTANT: Final = re.compile(r"argv\[\w+\] ?[=~]= ?['\d]")


class Shape(NamedTuple):
    """What a script's source shows. The defaults describe an unknown script.

    Attributes:
        may_change: The script may end or shorten a lease.
        is_conditional: The script compares a key's value with an argument.
        deletes: The script contains DEL or UNLINK.
        expiry_unit: The unit, in ns, of the script's EXPIRE or PEXPIRE; 0 without one.
        may_acquire: The script sets a key if it is absent.
        sets_if_absent: The script runs a plain SET only after EXISTS found no key.
        reports_success: The reply is OK or a positive number only if SET NX succeeded.
    """

    may_change: bool = True
    is_conditional: bool = False
    deletes: bool = False
    expiry_unit: int = 0
    may_acquire: bool = False
    sets_if_absent: bool = False
    reports_success: bool = False


@lru_cache(maxsize=256)
def shape_of(source: str | None) -> Shape:
    if source is None or may_compute_commands(source):
        return Shape()
    code = " ".join(re.sub(r"--[^\n]*", "", source).lower().replace('"', "'").split())
    words = set(re.findall(r"'(\w+)'", code))
    called = set(re.findall(rf"{_CALL}'([\w.]+)'", code))
    changing = {name for name in called if name.upper().encode() not in IRRELEVANT}
    if len(code) > MAX_SOURCE_CHARS or not called:
        return Shape(may_change=bool(changing) or not called)
    sets_if_absent = "set" in called and bool(_IF_ABSENT.search(code))
    may_acquire = sets_if_absent or "setnx" in called or ("set" in called and "nx" in words)
    only_acquires = may_acquire and changing in ({"set"}, {"setnx"})
    returns_set = len(re.findall(r"\breturn\b", code)) == 1 and _RETURNS_SET.search(code)
    returns_one = _RETURNS_ONE_IF_SET.search(code)
    return Shape(
        may_change=bool(changing) and not (only_acquires and code.count("'set") == 1),
        is_conditional="get" in called
        and len(_COMPARES.findall(code)) > len(_COMPARES_CONSTANT.findall(code)),
        deletes=not called.isdisjoint(("del", "unlink")),
        expiry_unit=MS if "pexpire" in called else SECOND if "expire" in called else 0,
        may_acquire=may_acquire,
        sets_if_absent=sets_if_absent,
        reports_success=bool(returns_set or returns_one),
    )

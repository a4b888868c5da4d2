"""Determines whether the source of a Lua script shows all the commands that it can call."""

import math
import re
from functools import lru_cache
from typing import Final

# Matches a comment or a string. An unterminated one matches too, which keeps the search linear.
_TEXT: Final = re.compile(
    r"""(?:--)?\[(=*)\[.*?(?:\]\1\]|\Z)|--[^\r\n]*|(["'])(?:\\.|(?!\2)[^\\\n])*+\2?""", re.DOTALL
)
_NAME: Final = re.compile(r"""["'][\w.-]+["']""")
_CALL: Final = r"(?:redis|server)\s*\.\s*p?call\b"
_ALIAS: Final = re.compile(rf"\blocal\s+(\w+)\s*=\s*{_CALL}(?=\s*[\w;])")
# The other ways to reach the call functions: through their table, the globals or generated code.
_INDIRECT: Final = r"(?:redis|server)\b(?!\s*\.)|(?:_G|getfenv|load|loadstring)\b"
_REPETITION: Final = re.compile(r"\b(?:for|while|repeat|function)\b")


@lru_cache(maxsize=256)
def may_compute_commands(source: str) -> bool:
    """Return False only if every call, also through a local alias, quotes its command's name."""
    code = _TEXT.sub(_placeholder, source)
    callers = "|".join([_CALL, *(rf"{alias}\b" for alias in _ALIAS.findall(code))])
    unquoted = rf"\b(?:(?:{callers})(?!\s*\(\s*'name'\s*[,)])|{_INDIRECT})"
    return re.search(unquoted, _ALIAS.sub(" ", code)) is not None


def max_calls(source: str, command: str) -> float:
    """Return an upper bound on the calls of a lower-case command in one execution of a script."""
    if may_compute_commands(source):
        return math.inf
    mentions = len(re.findall(rf"""["']{re.escape(command)}["']""", source.lower()))
    return math.inf if mentions and _REPETITION.search(_TEXT.sub(" ", source)) else mentions


def _placeholder(text: re.Match[str]) -> str:
    if text[0].startswith("--"):
        return " "
    return "'name'" if _NAME.fullmatch(text[0]) else "''"

"""Splits a shell script into statements and words. It executes nothing, and follows no branch."""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from targets.replicated.config.compose.variables import MAX_CHARS, interpolate

_COMPUTED: Final = r"\$\((?:[^()]|\([^()]*+\))*+\)|`[^`]*+`"
_BRACED: Final = r"\$\{(?:[^{}]|\{[^{}]*+\})*+\}"
_PART: Final = re.compile(
    rf"""(?P<single>'[^']*+')|(?P<double>"(?:{_COMPUTED}|{_BRACED}|\\.|[^"\\])*+")"""
    rf"""|(?P<computed>{_COMPUTED})|(?P<escaped>\\.)|(?P<variable>{_BRACED}|\$(?:\w+|[@*]))"""
    r"""|[^\s;&|<>()'"`\\]""",
    re.DOTALL,
)
# Python's `re` can raise SystemError for a capturing group within a possessive repetition.
_UNCAPTURED_PART: Final = re.sub(r"\?P<\w+>", "?:", _PART.pattern)
_TOKEN: Final = re.compile(
    r"(?P<space>(?:[^\S\n]|\\\n)+|#[^\n]*)"
    r"""|(?P<heredoc><<-?[ ]*['"]?(?P<delimiter>\w+)['"]?)"""
    r"|(?P<redirection>(?:\d|&)?[<>]+&?)|(?P<end>[;&|()\n])"
    rf"|(?P<word>(?:(?!\\\n)(?:{_UNCAPTURED_PART}))++)",
    re.DOTALL,
)
_KEYWORDS: Final = re.compile(r"if|then|else|elif|fi|while|until|do|done|esac|[!{}]")
_ASSIGNMENT: Final = re.compile(r"(?<![\w$-])(?:(\w+)=|(?:for|read)(?: +-\w+)* +(\w+))")
_BREAK: Final = "\0"  # separates the words into which an unquoted variable expands
COMPUTED: Final = "${computed}"  # stands for the output of a command


class Statement(NamedTuple):
    """A simple command.

    Attributes:
        outputs: The files to which it redirects.
        text: The statement as it is written, with its here-document.
    """

    words: list[str]
    outputs: list[str]
    text: str


def assigned_variables(script: str) -> set[str]:
    return {name or other for name, other in _ASSIGNMENT.findall(script)}


def statements(
    script: str, environment: Mapping[str, str], arguments: Sequence[str]
) -> Iterator[Statement]:
    """Yield a script's statements in the order of the text. Raises ValueError if it is malformed.

    Args:
        arguments: The words for which `$@` stands.
    """
    # The value of a variable that the script itself sets is not known.
    variables = {**environment, **dict.fromkeys(assigned_variables(script), COMPUTED)}
    sizes = {name: len(value) for name, value in variables.items()}
    sizes["@"] = sizes["*"] = len(" ".join(arguments))
    if sum(sizes.get(name, 0) for name in re.findall(r"\$\{?(\w+|[@*])", script)) > MAX_CHARS:
        raise ValueError("the script's variables expand to more than 1 MiB")
    words: list[str] = []
    outputs: list[str] = []
    position = start = 0
    delimiter = redirection = None
    script += "\n"
    while position < len(script):
        if (token := _TOKEN.match(script, position)) is None:
            raise ValueError("the command has unbalanced quotes")
        position, delimiter = token.end(), token["delimiter"] or delimiter
        if token["redirection"]:
            redirection = token["redirection"]
        elif token["word"] in ("$@", '"$@"', "$*"):
            words += arguments
        elif token["word"] and redirection:
            is_file = ">" in redirection and not redirection.endswith("&")
            outputs += _expand(token["word"], variables) if is_file else []
            redirection = None
        elif token["word"] and (words or not _KEYWORDS.fullmatch(token["word"])):
            words += _expand(token["word"], variables)
        elif token["end"]:
            if delimiter and token["end"] == "\n":
                body = re.compile(rf"(?s)(.*?\n)??[ \t]*{delimiter}\n|.*").match(script, position)
                position, delimiter = body.end() if body else position, None
            if words or outputs:
                yield Statement(words, outputs, script[start:position])
            words, outputs, start = [], [], position


def _expand(word: str, variables: Mapping[str, str]) -> list[str]:
    text, is_quoted = "", False
    for part in _PART.finditer(word):
        is_quoted |= bool(part["single"] or part["double"])
        if part["single"]:
            text += part[0][1:-1]
        elif part["double"]:
            inner = re.sub(_COMPUTED, "$" + COMPUTED, part[0][1:-1]).replace("\\$", "$$")
            text += interpolate(re.sub(r'\\(["\\`])', r"\1", inner), variables.get)
        elif part["variable"]:
            value = interpolate(part[0], variables.get)
            # Quotes in a default value belong to the script, and those in a variable do not.
            text += _BREAK.join(shlex.split(value) if '"' in part[0] else value.split())
        else:
            text += COMPUTED if part["computed"] else part[0][-1]
    return text.split(_BREAK) if text or is_quoted else []

"""Static analysis of a Lua script: where it calls commands, and which keys those calls can name.

The analysis works on tokens and is conservative. It recognizes a few forms, such as
`redis.call('SET', KEYS[1], …)`, and assumes that any other form may do anything.

For example, this script has two call sites:

    local n = redis.call('GET', KEYS[1])
    redis.call('SET', KEYS[2], n)

Their arguments are (b"GET", 1) and (b"SET", 2, None): an integer is an index into KEYS, and None is
a computed value. So the script can write only KEYS[2], whatever GET returns.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

SITE_MARK: Final = b"@"
_TOKEN: Final = re.compile(
    rb"""(?P<comment>\A\#![^\n]*|--\[(?P<a>=*)\[.*?\](?P=a)\]|--[^\n\r]*)
    |\[(?P<b>=*)\[.*?\](?P=b)\]|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'
    |\.?\d[\d.]*(?:[eE][+-])?\w*|\w+|\.\.\.?|[=~<>]=|\S""",
    re.DOTALL | re.VERBOSE,
)
_PLAIN_STRING: Final = re.compile(rb"""(["'])([^\\]*)\1""", re.DOTALL)
_NAME: Final = re.compile(rb"[A-Za-z_]\w*")
_BRACKETS: Final = frozenset({b"(", b"[", b"{"})
_OPENING: Final = _BRACKETS | {b"function", b"if", b"do", b"repeat"}
_CLOSING: Final = frozenset({b")", b"]", b"}", b"end", b"until"})
_OPERATORS: Final = frozenset(b"+ - * / % ^ .. == ~= < <= > >= and or".split())
# An expression follows these tokens. After any other token, a name begins a statement.
_BEFORE_EXPRESSION: Final = (
    _OPERATORS | _BRACKETS | frozenset(b"# = , not if elseif in return until while".split())
)
_SUFFIXES: Final = (b".", b":", b"(", b"[", b"{", b'"', b"'")
_REPEATING: Final = frozenset({b"function", b"for", b"while", b"repeat"})
_BRANCHING: Final = frozenset({b"if", b"and", b"or", b"do", b"pcall", b"xpcall"})
_REFLECTIVE: Final = frozenset({b"_G", b"getfenv", b"setfenv", b"load", b"loadstring"})
_API: Final = (b"redis", b"server")
_CALLS: Final = (b"call", b"pcall")


class AnyDeclaredKey:
    """Stands for any element of KEYS."""


# The statically known value of an argument: a constant, an index into KEYS, any element of KEYS, or
# None if it is unknown.
Argument = bytes | int | type[AnyDeclaredKey] | None


class CallSite(NamedTuple):
    """A place in the source that calls a command.

    Attributes:
        arguments: The command's name and arguments.
        spreads: The last argument may expand to any number of values.
        discarded: The call is a statement, so the script cannot see the reply.
        returned: The script returns the reply as it is.
        unused: The reply is discarded, or stored where the script never reads it.
    """

    arguments: Sequence[Argument]
    spreads: bool
    discarded: bool
    returned: bool
    unused: bool = False


class ScriptAnalysis(NamedTuple):
    """The facts about a script that are known without running it.

    Attributes:
        marked: The code, in which site `n` calls the command `@n@NAME` instead of `NAME`.
        sites: The call sites, in the order in which code without loops and functions reaches them.
        complete: The script calls commands only at `sites`.
        sequential: The script has no loops or functions, so it reaches each site at most once.
        unconditional: The script has no branches either, so it reaches each site unless it fails.
        reassigned: The names that are declared or assigned more than once.
    """

    marked: bytes
    sites: Sequence[CallSite]
    complete: bool
    sequential: bool
    unconditional: bool
    reassigned: frozenset[bytes]


@lru_cache(1000)
def analyse_script(code: bytes) -> ScriptAnalysis:
    """Analyse Lua code. The result has no meaning for code that does not compile."""
    tokens = _TokenizedScript(code)
    calls, complete = tokens.find_command_calls()
    # Order by closing parenthesis, since a call in another call's arguments runs first.
    calls.sort(key=lambda call: tokens.closing[call[1]])
    sites = [tokens.describe_call_site(*call) for call in calls]
    marks = sorted(
        (tokens.offsets[paren + 1] + 1, number)
        for number, (_, paren) in enumerate(calls)
        if sites[number].arguments and type(sites[number].arguments[0]) is bytes
    )
    parts, done = [], 0
    for offset, number in marks:
        parts += [code[done:offset], b"%b%d%b" % (SITE_MARK, number, SITE_MARK)]
        done = offset
    return ScriptAnalysis(
        b"".join([*parts, code[done:]]),
        sites,
        complete and _REFLECTIVE.isdisjoint(tokens.texts),
        _REPEATING.isdisjoint(tokens.texts),
        (_REPEATING | _BRANCHING).isdisjoint(tokens.texts),
        frozenset(name for name, count in tokens.bindings.items() if count > 1),
    )


class _TokenizedScript:
    """The tokens of a script, with their nesting. All positions are token indexes.

    Attributes:
        texts: The text of each token.
        offsets: The byte offset of each token in the code.
        closing: For a token that opens a bracket or block, the position of the closing token.
        bindings: For each name, the number of places that may declare or assign it.
    """

    def __init__(self, code: bytes) -> None:
        found = [match for match in _TOKEN.finditer(code) if match["comment"] is None]
        # padding for lookahead and lookbehind
        self.texts = [match[0] for match in found] + [b""] * 4
        self.offsets = [match.start() for match in found]
        self.closing = dict.fromkeys(range(len(found)), len(found))
        self._parents: list[int] = []  # the bracket or block around each token; -1 if none
        stack = [-1]
        for at, text in enumerate(self.texts):
            if text in _CLOSING and len(stack) > 1:
                self.closing[stack.pop()] = at
            self._parents.append(stack[-1])
            if text in _OPENING:
                stack.append(at)
        self._uses: dict[bytes, list[int]] = {}
        for at, text in enumerate(self.texts):
            if _NAME.fullmatch(text) and self.texts[at - 1] not in (b".", b":"):
                self._uses.setdefault(text, []).append(at)
        self.bindings = Counter(
            name for name, uses in self._uses.items() for at in uses if self._may_bind(at)
        )
        self._constants = dict(self._alias_declarations())
        self._keys_intact = all(map(self._only_reads_keys, self._uses.get(b"KEYS", ())))

    def _in_brackets(self, at: int) -> bool:
        return self.texts[self._parents[at]] in _BRACKETS

    def _may_bind(self, at: int) -> bool:
        """Return whether the name at position `at` may be declared or assigned there."""
        texts, parent = self.texts, self._parents[at]
        # Within brackets, a name is bound only as a parameter, in a function's first parentheses.
        if self._in_brackets(at):
            outer = self._parents[parent]
            return texts[outer] == b"function" and texts.index(b"(", outer) == parent
        if texts[at + 1].startswith(_SUFFIXES):
            return texts[at - 1] in (b"local", b"function")
        before, after = texts[at - 1], texts[at + 1]
        return before in (b"local", b"function", b",") or after in (b"=", b",", b"in")

    def _alias_declarations(self) -> Iterator[tuple[bytes, range]]:
        """Yield the locals that are bound once, to `a[b]` or `a.b`, each with that expression."""
        texts = self.texts
        for at in self._uses.get(b"local", ()):
            names = [texts[at + 1]]
            while texts[at + 2] == b",":
                at += 2
                names.append(texts[at + 1])
            start = at + 3
            for name in names if texts[at + 2] == b"=" else ():
                if texts[start + 1] not in (b"[", b"."):
                    break
                end = self.closing[start + 1] + 1 if texts[start + 1] == b"[" else start + 3
                if texts[end] in _OPERATORS or texts[end].startswith(_SUFFIXES):
                    break
                if self.bindings[name] == 1:
                    yield name, range(start, end)
                if texts[end] != b",":
                    break
                start = end + 1

    def _only_reads_keys(self, at: int) -> bool:
        """Return whether the use of KEYS at position `at` certainly leaves that table
        unmodified."""
        texts = self.texts
        if texts[at + 1] != b"[":
            reader = texts[at - 2] if texts[at - 1] == b"(" else b""
            is_builtin = reader in (b"unpack", b"ipairs", b"pairs") and not self.bindings[reader]
            return texts[at - 1] == b"#" or is_builtin
        is_value = self._in_brackets(at) or any(at in span for span in self._constants.values())
        return is_value or texts[self.closing[at + 1] + 1] not in (b"=", b",")

    def find_command_calls(self) -> tuple[list[tuple[int, int]], bool]:
        """Find the calls of `redis.call` and `redis.pcall`, also through local aliases.

        Returns the positions (first token, opening parenthesis) of each call, and whether the
        script certainly makes no other calls.
        """
        texts, calls = self.texts, []
        aliases = {span.start: name for name, span in self._constants.items()}
        complete = True
        for api in _API:
            for at in self._uses.get(api, ()):
                if self.bindings[api] or texts[at + 1] != b".":
                    complete = False
                elif texts[at + 2] not in _CALLS:
                    continue
                elif texts[at + 3] == b"(":
                    calls.append((at, at + 3))
                elif at in aliases:
                    uses = [use for use in self._uses[aliases[at]] if not self._may_bind(use)]
                    calls += [(use, use + 1) for use in uses if texts[use + 1] == b"("]
                    complete = complete and all(texts[use + 1] == b"(" for use in uses)
                else:
                    complete = False
        return calls, complete

    def describe_call_site(self, first: int, paren: int) -> CallSite:
        texts, end = self.texts, self.closing[paren]
        spans = self._split_expressions(paren)
        last = texts[end - 1]
        # A final function call may expand to many values, and Lua also allows calls such as `f{…}`
        # and `f"…"` without parentheses.
        spreads = last in (b")", b"...") or (
            len(spans[-1]) > 1 and (last == b"}" or last.startswith((b"'", b'"', b"[")))
        )
        is_statement = (
            not self._in_brackets(first)
            and texts[first - 1] not in _BEFORE_EXPRESSION
            and not texts[end + 1].startswith(_SUFFIXES)
        )
        # With pcall, a script can see whether a command has failed.
        catches = b"pcall" in self._uses or b"xpcall" in self._uses
        returned = texts[first - 1] == b"return" and self._parents[first] < 0 and not texts[end + 1]
        unused = not catches and (is_statement or self._is_never_read(range(first, end + 1)))
        arguments = [*map(self._static_argument, spans)]
        return CallSite(arguments, spreads, is_statement and not catches, returned, unused)

    def _split_expressions(self, bracket: int) -> list[range]:
        """Return the comma-separated expressions within a bracket."""
        texts, end = self.texts, self.closing[bracket]
        commas = [
            at for at in range(bracket, end) if texts[at] == b"," and self._parents[at] == bracket
        ]
        return [range(a + 1, b) for a, b in zip([bracket, *commas], [*commas, end], strict=True)]

    def _is_never_read(self, call: range) -> bool:
        """Return whether a call's reply is stored in a table element that the script never reads.

        This recognizes only `local t = {…}` with a list of calls, where the script uses `t` only to
        read other elements, as in `t[1]` and `t[#t]`.
        """
        texts, brace = self.texts, self._parents[call.start]
        if brace < 3 or (texts[brace - 3], *texts[brace - 1 : brace + 1]) != (b"local", b"=", b"{"):
            return False
        name, elements = texts[brace - 2], self._split_expressions(brace)
        if call not in elements or not all(map(self._is_single_command_call, elements)):
            return False
        read = set()
        for at in self._uses.get(name, ()):
            if at == brace - 2 or texts[at - 3 : at + 2] == [name, b"[", b"#", name, b"]"]:
                continue
            end = self.closing[at + 1] if texts[at + 1] == b"[" else at
            index = texts[at + 2 : end]
            if not self._in_brackets(at) and texts[end + 1] in (b"=", b","):
                return False  # an assignment may change the length
            # With RESP3, a reply may be nil, which makes the table's length unpredictable.
            if index == [b"#", name] and b"setresp" not in texts:
                read.add(len(elements))
            elif len(index) == 1 and index[0].isdigit() and len(index[0]) < 10:
                read.add(int(index[0]))
            else:
                return False
        return texts[self.closing[brace] + 1] not in _OPERATORS and (
            elements.index(call) + 1 not in read
        )

    def _is_single_command_call(self, span: range) -> bool:
        """Return whether an expression consists of one call of a command."""
        api, dot, function, paren = self.texts[span.start : span.start + 4]
        is_call = api in _API and dot == b"." and function in _CALLS and paren == b"("
        return is_call and self.closing[span.start + 3] == span.stop - 1

    def _static_argument(self, span: range) -> Argument:
        if len(span) == 1:
            if string := _PLAIN_STRING.fullmatch(self.texts[span.start]):
                return string[2]
            span = self._constants.get(self.texts[span.start], span)
        texts = self.texts[span.start : span.stop]
        if not self._keys_intact:
            return None
        if texts == [b"unpack", b"(", b"KEYS", b")"]:
            return AnyDeclaredKey
        if texts[:2] != [b"KEYS", b"["] or self.closing[span.start + 1] != span.stop - 1:
            return None
        return int(texts[2]) if len(texts) == 4 and texts[2].isdigit() else AnyDeclaredKey

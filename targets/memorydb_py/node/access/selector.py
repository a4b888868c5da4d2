"""ACL selectors. A user may run a command if any one of its selectors allows it."""

from collections.abc import Iterable, Mapping
from typing import Any, Literal, NamedTuple

from harness.redis.globs import matches_glob
from harness.redis.resp import Command
from targets.engine.introspection.permissions import CATEGORIES, categories_of, key_flags
from targets.engine.table import CommandSpec

CommandTable = Mapping[bytes, CommandSpec[Any]]
UNKNOWN_NAME_ERROR = "Unknown command or category name in ACL"
SYNTAX_ERROR = "Syntax error"
_PATTERN_AFTER_WILDCARD_ERROR = (
    "Adding a pattern after the * pattern (or the 'all{0}' flag) is not valid and does not have "
    "any effect. Try 'reset{0}' to start with an empty list of {1}"
)
_RULE_ALIASES = {
    b"allkeys": b"~*",
    b"allchannels": b"&*",
    b"allcommands": b"+@all",
    b"nocommands": b"-@all",
}


class Denial(NamedTuple):
    """The reason for an ACL denial, and the name of the denied command, key or channel."""

    reason: Literal["command", "key", "channel"]
    name: bytes


class Selector:
    """A set of permissions for commands, keys and channels.

    Attributes:
        keys: Key patterns, each with its permissions, R and W.
        rules: The command rules since the last +@all or -@all.
    """

    def __init__(self, table: CommandTable) -> None:
        self.keys: dict[bytes, frozenset[str]] = {}
        self.channels: dict[bytes, None] = {}
        self.rules = [b"-@all"]
        self._table = table
        self._has_all_keys = False
        # The allowed commands. `SELECT|0` allows a command only with that first argument.
        self._commands: set[bytes] = set()

    def copy(self) -> Selector:
        clone = Selector(self._table)
        clone.keys, clone.channels, clone.rules = {**self.keys}, {**self.channels}, [*self.rules]
        clone._commands, clone._has_all_keys = {*self._commands}, self._has_all_keys
        return clone

    @property
    def allows_all(self) -> bool:
        return self.rules == [b"+@all"] and self._has_all_keys and b"*" in self.channels

    # --- rules

    def apply_rule(self, rule: bytes) -> None:
        """Apply an ACL rule. Raises ValueError with Redis's error message."""
        rule = _RULE_ALIASES.get(rule.lower(), rule)
        if rule.lower() == b"resetkeys":
            self.keys, self._has_all_keys = {}, False
        elif rule.lower() == b"resetchannels":
            self.channels.clear()
        elif rule[:1] in (b"~", b"%"):
            self._add_key_pattern(rule)
        elif rule[:1] == b"&":
            if rule == b"&*":
                self.channels.clear()
            elif b"*" in self.channels:
                raise ValueError(_PATTERN_AFTER_WILDCARD_ERROR.format("channels", "channels"))
            self.channels[_validate_pattern(rule[1:])] = None
        elif rule[:1] in (b"+", b"-"):
            self._apply_command_rule(rule.lower())
        else:
            raise ValueError(SYNTAX_ERROR)

    def _add_key_pattern(self, rule: bytes) -> None:
        letters, found, pattern = rule.partition(b"~")
        allowed = frozenset(letters[1:].upper().decode("latin-1") if letters else "RW")
        if not found or not allowed or not allowed <= {"R", "W"}:
            raise ValueError(SYNTAX_ERROR)
        if rule == b"~*":
            self.keys, self._has_all_keys = {}, True
        elif self._has_all_keys:
            raise ValueError(_PATTERN_AFTER_WILDCARD_ERROR.format("keys", "patterns"))
        self.keys[pattern] = self.keys.get(_validate_pattern(pattern), frozenset()) | allowed

    def _apply_command_rule(self, rule: bytes) -> None:
        names = self._expand_command_name(rule[1:].upper(), adding=rule[:1] == b"+")
        if rule[:1] == b"+":
            self._commands.update(names)
        else:
            self._commands = {c for c in self._commands if not self._is_covered_by(c, names)}
        self.rules = [rule] if rule[1:] == b"@all" else [*self.rules, rule]

    def _is_covered_by(self, command: bytes, names: set[bytes]) -> bool:
        """Return whether `names` covers a command. `SELECT|0` is covered by `SELECT`."""
        return (command if command in self._table else command.partition(b"|")[0]) in names

    def _expand_command_name(self, name: bytes, *, adding: bool) -> set[bytes]:
        """Expand a command or category name into the commands that it covers."""
        table, category = self._table, name[1:].lower().decode("latin-1")
        if name == b"@ALL":
            return set(table)
        if name[:1] == b"@" and category in CATEGORIES:
            return {each for each, spec in table.items() if category in categories_of(spec)}
        if name in table:
            return {each for each in table if each == name or each.startswith(name + b"|")}
        family, _, first = name.partition(b"|")
        if adding and first and family in table and not table[family].container:
            return {name}
        raise ValueError(UNKNOWN_NAME_ERROR)

    def describe_rules(self) -> tuple[bytes, bytes, bytes]:
        """Return the command, key and channel rules as text, as ACL GETUSER reports them."""
        keys = (
            b"~" + pattern
            if len(letters) == 2 and (self._has_all_keys or pattern != b"*")
            else b"%%%s~%s" % ("".join(sorted(letters)).encode(), pattern)
            for pattern, letters in self.keys.items()
        )
        return b" ".join(self.rules), b" ".join(keys), b" ".join(b"&" + c for c in self.channels)

    def acl_list_text(self) -> bytes:
        """Return all rules in the format of ACL LIST."""
        commands, keys, channels = self.describe_rules()
        if b"*" not in self.channels:
            channels = (b"resetchannels " + channels).strip()
        return b" ".join(filter(None, (keys, channels, commands)))

    # --- commands

    def find_denial(self, spec: CommandSpec[Any], command: Command) -> Denial | None:
        """Return why a command is not allowed, or None. The command's arity must be valid."""
        name = spec.name.encode()
        with_first = b"%s|%s" % (name, command[1].upper()) if len(command) > 1 else name
        if "no_auth" not in spec.flags and self._commands.isdisjoint((name, with_first)):
            return Denial("command", name.lower())
        for key, flags in () if self._has_all_keys else key_flags(spec, command):
            needed = {"R" if flag == "access" else "W" for flag in flags[1:]}
            if not any(
                needed <= granted and matches_glob(key, p) for p, granted in self.keys.items()
            ):
                return Denial("key", key)
        for channel in _channels_of(spec.name, command):
            if not self.allows_channel(channel, is_pattern=spec.name == "PSUBSCRIBE"):
                return Denial("channel", channel)
        return None

    def allows_channel(self, name: bytes, *, is_pattern: bool) -> bool:
        # As in Redis, a PSUBSCRIBE pattern is not glob-matched: it must equal an allowed pattern.
        if b"*" in self.channels or is_pattern:
            return b"*" in self.channels or name in self.channels
        return any(matches_glob(name, pattern) for pattern in self.channels)


def _validate_pattern(pattern: bytes) -> bytes:
    """Return a key or channel pattern. Raises ValueError if it contains whitespace or NUL."""
    if pattern.split() not in ([pattern], []) or b"\0" in pattern:
        raise ValueError(SYNTAX_ERROR)
    return pattern


def _channels_of(name: str, command: Command) -> Iterable[bytes]:
    if name in ("PUBLISH", "SPUBLISH"):
        return command[1:2]
    return command[1:] if name in ("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE") else ()

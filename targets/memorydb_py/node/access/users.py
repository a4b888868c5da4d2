"""The ACL users of a node. Passwords are stored only as SHA-256 hashes."""

import hashlib
import hmac
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from harness.redis.resp import Command
from targets.engine.parsing import quote_for_error
from targets.engine.table import CommandSpec
from targets.memorydb_py.node.access.selector import CommandTable, Denial, Selector

DEFAULT_USER = b"default"
ALL_PERMISSIONS = (b"~*", b"&*", b"+@all")
_HASH = re.compile(rb"[0-9a-f]{64}")
_REASONS = ("command", "key", "channel")  # in increasing priority for the error reply


class AclFileError(ValueError):
    """An invalid line of an ACL file."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"line {line}: {reason}")
        self.line, self.reason = line, reason


def _hash_password(password: bytes) -> bytes:
    return hashlib.sha256(password).hexdigest().encode()


class User:
    """An ACL user.

    Attributes:
        selectors: The root selector, followed by those given in parentheses.
        allows_all: Whether permission checks can be skipped.
    """

    def __init__(self, name: bytes, table: CommandTable) -> None:
        self.name = name
        self.on = self.nopass = self.allows_all = False
        self.passwords: dict[bytes, None] = {}
        self.selectors = [Selector(table)]
        self._table = table

    def apply_rules(self, rules: Iterable[bytes]) -> None:
        """Apply ACL rules atomically. Raises ValueError that names an invalid rule."""
        draft = User(self.name, self._table)
        draft.on, draft.nopass, draft.passwords = self.on, self.nopass, {**self.passwords}
        draft.selectors = [each.copy() for each in self.selectors]
        for rule in _join_selector_rules(rules):
            try:
                draft._apply_rule(rule)
            except ValueError as e:
                redacted = quote_for_error(rule[:1] + b"..." if rule[:1] in (b">", b"<") else rule)
                raise ValueError(f"Error in ACL SETUSER modifier '{redacted}': {e}") from None
        draft.allows_all = draft.selectors[0].allows_all
        # Update in place, because open connections refer to this object.
        vars(self).update(vars(draft))

    def _apply_rule(self, rule: bytes) -> None:
        keyword, sign = rule.lower(), rule[:1]
        if keyword in (b"on", b"off"):
            self.on = keyword == b"on"
        elif keyword in (b"nopass", b"resetpass"):
            self.nopass, self.passwords = keyword == b"nopass", {}
        elif keyword == b"reset":
            vars(self).update(vars(User(self.name, self._table)))
        elif keyword == b"clearselectors":
            del self.selectors[1:]
        elif sign in (b">", b"<", b"#", b"!"):
            self._apply_password_rule(sign, rule[1:])
        elif sign == b"(":
            self.selectors.append(Selector(self._table))
            for each in rule[1:-1].split():
                self.selectors[-1].apply_rule(each)
        # These rules are accepted but have no effect, because RESTORE payloads are always
        # sanitized.
        elif keyword not in (b"", b"sanitize-payload", b"skip-sanitize-payload"):
            self.selectors[0].apply_rule(rule)

    def _apply_password_rule(self, sign: bytes, text: bytes) -> None:
        hashed = _hash_password(text) if sign in b"><" else text
        if not _HASH.fullmatch(hashed):
            raise ValueError(
                "The password hash must be exactly 64 characters and contain only lowercase "
                "hexadecimal characters"
            )
        if sign in b">#":
            self.passwords[hashed], self.nopass = None, False
        elif hashed in self.passwords:
            del self.passwords[hashed]
        else:
            raise ValueError("The password you are trying to remove from the user does not exist")

    def accepts_password(self, password: bytes) -> bool:
        digest = _hash_password(password)
        return self.on and (
            self.nopass or any(hmac.compare_digest(digest, p) for p in self.passwords)
        )

    def find_denial(self, spec: CommandSpec[Any], command: Command) -> Denial | None:
        """Return why a command is not allowed, or None. The command's arity must be valid."""
        found = []
        for selector in () if self.allows_all else self.selectors:
            denial = selector.find_denial(spec, command)
            if denial is None:
                return None
            found.append(denial)
        return max(found, key=lambda each: _REASONS.index(each.reason), default=None)

    @property
    def flags(self) -> list[bytes]:
        return [b"on" if self.on else b"off", *([b"nopass"] if self.nopass else [])]

    def acl_list_line(self) -> bytes:
        """Return the user's line for ACL LIST or an ACL file."""
        root, *others = (each.acl_list_text() for each in self.selectors)
        hashes = (b"#" + each for each in self.passwords)
        return b" ".join(
            [b"user", self.name, *self.flags, *hashes, root, *map(b"(%s)".__mod__, others)]
        )


def _join_selector_rules(rules: Iterable[bytes]) -> Iterator[bytes]:
    """Yield ACL rules, joining the arguments of a parenthesized selector into one rule."""
    group: list[bytes] = []
    for rule in rules:
        if group or rule[:1] == b"(":
            group.append(rule)
            if rule[-1:] == b")":
                yield b" ".join(group)
                group = []
        else:
            yield rule
    if group:
        raise ValueError(
            f"Unmatched parenthesis in acl selector starting at '{quote_for_error(group[0])}'."
        )


class Users(dict[bytes, User]):
    """The users by name. A connection is the `default` user until it authenticates."""

    def __init__(
        self, table: CommandTable, password: str = "", file: bytes = b"", *, unique: bool = False
    ) -> None:
        """Create the users. Raises `AclFileError`.

        Args:
            password: The password of the default user.
            file: Lines in the format of ACL LIST.
            unique: Whether a second line for a user is an error instead of a replacement.
        """
        super().__init__()
        self._table = table
        self.default = self.set_user(DEFAULT_USER, (b"on", b"nopass", *ALL_PERMISSIONS))
        self._in_file: set[bytes] = set()
        text = file.decode("utf-8-sig", "surrogateescape").encode(errors="surrogateescape")
        for number, tokens in enumerate(map(bytes.split, text.splitlines()), 1):
            try:
                self._parse_acl_line(tokens, unique=unique)
            except ValueError as e:
                raise AclFileError(number, str(e)) from None
        if password:
            self.set_default_password(password)

    def _parse_acl_line(self, tokens: Sequence[bytes], *, unique: bool) -> None:
        if tokens and not tokens[0].startswith(b"#"):
            if tokens[0] != b"user" or len(tokens) < 2:
                raise ValueError(
                    "expected a line of the form `user NAME RULE ...`, as ACL LIST prints"
                )
            if unique and tokens[1] in self._in_file:
                raise ValueError(f"Duplicate user '{quote_for_error(tokens[1])}'")
            self._in_file.add(tokens[1])
            self.set_user(tokens[1], (b"reset", *tokens[2:]))

    def load(self, file: bytes, password: str, *, may_be_open: bool) -> None:
        """Replace all users with the users of an ACL file, atomically. Raises ValueError.

        A user that remains is changed in place, so that its connections follow the new rules.

        Args:
            password: The password of the default user; empty to use the file's.
            may_be_open: Whether the default user may be left without a password.
        """
        loaded = Users(self._table, password, file, unique=True)
        if loaded.allow_anonymous and not may_be_open:
            raise ValueError(
                "the default user needs a password, because other machines can connect to this node"
            )
        for name in [name for name in self if name not in loaded]:
            del self[name]
        for name, user in loaded.items():
            vars(self.setdefault(name, user)).update(vars(user))

    def set_user(self, name: bytes, rules: Iterable[bytes]) -> User:
        """Create or change a user, as ACL SETUSER does. On ValueError, nothing is changed."""
        if name.split() != [name] or b"\0" in name:
            raise ValueError("Usernames can't contain spaces or null characters")
        user = self.get(name) or User(name, self._table)
        user.apply_rules(rules)
        self[name] = user
        return user

    def set_default_password(self, password: str) -> None:
        """Replace the default user's passwords with `password`; if empty, require no password."""
        text = password.encode(errors="surrogateescape")
        self.default.apply_rules((b"resetpass", b">" + text if text else b"nopass"))

    @property
    def allow_anonymous(self) -> bool:
        """Whether a client needs no password."""
        return self.default.on and self.default.nopass

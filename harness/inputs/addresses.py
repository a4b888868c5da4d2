"""Parses server addresses for all options and arguments.

    db1                     port 6379, or 26379 for a Sentinel
    db1:7000  10.0.0.1:7000  [::1]:7000  ::1
    redis://user:password@db1:7000/0      rediss:// uses TLS
    unix:///run/redis.sock  /run/redis.sock

Commas, semicolons and spaces separate addresses. The user and password apply to all of them.
Passwords never appear in errors or stored files: `ParsedAddresses.text` has only the addresses.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, quote, unquote

from harness.errors import UsageError, hide_url_passwords

if TYPE_CHECKING:  # importing asyncio takes longer than checking most history files
    from harness.host import Address

PORT = 6379
# The supported URL schemes, and whether each one uses TLS.
SCHEMES = {"redis": False, "valkey": False, "rediss": True, "valkeys": True, "unix": False}
# Matches one address in a list. A password in a URL may contain unescaped separators.
_ADDRESS_TOKEN = re.compile(r"[a-z]+://[^/\s]*@[^\s,;]*|[^\s,;]+", re.IGNORECASE)
# The rest of a URL that was split inside its password. It could pass for a relative socket path.
_SPLIT_LOGIN = re.compile(r"(?![a-z]+://|[.~]*/).*@", re.IGNORECASE)
# A socket path may contain an @, and a password may contain a slash. The login therefore extends to
# the last @, except in a unix:// URL, where it cannot contain a slash.
_LOGIN = r"(?:(?P<login>{})@)?(?P<rest>.*)"
_URL = re.compile(rf"(?P<scheme>[a-z]+)://{_LOGIN.format('.*')}", re.IGNORECASE)
_UNIX = re.compile(rf"(?P<scheme>unix)://{_LOGIN.format('[^/]*')}", re.IGNORECASE)
_HOST = re.compile(r"\w(?:[\w.-]*\w)?\.?")
# A socket path with these characters must be written as a URL.
_NEEDS_URL_QUOTING = re.compile(r"[\s,;%?@]")


@dataclass(frozen=True, kw_only=True)
class ParsedAddresses:
    """Addresses, with the credentials from their URLs. `tls` is None if no URL specifies it."""

    addresses: Sequence[Address]
    username: str | None = None
    password: str | None = field(default=None, repr=False)
    tls: bool | None = None

    @property
    def text(self) -> str:
        return format_server_addresses(self.addresses)


def is_socket(address: Address) -> bool:
    """Return whether an address is the path of a Unix socket. Such an address has port 0."""
    return address[0].startswith("/")


def format_server_address(address: Address) -> str:
    """Format an address, such as `db1:6379`, `[::1]:6379` or `/run/redis.sock`."""
    host, port = address
    if is_socket(address):
        return f"unix://{quote(host)}" if _NEEDS_URL_QUOTING.search(host) else host
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def format_server_addresses(addresses: Sequence[Address]) -> str:
    return ",".join(map(format_server_address, addresses))


def parse_server_addresses(
    text: str, what: str = "--nodes", *, port: int = PORT
) -> ParsedAddresses:
    """Parse a list of addresses. `port` is the default port. Raises `UsageError`."""
    pieces = _ADDRESS_TOKEN.findall(text)
    if not pieces:
        raise UsageError(f"{what}: expected at least one address, such as 10.0.0.1:6379")
    if "://" in text and any(map(_SPLIT_LOGIN.match, pieces[1:])):
        raise UsageError(
            f"{what}: a URL's password seems to contain a space, comma or semicolon; write these "
            "as %20, %2C and %3B, or pass the password with --password"
        )
    try:
        found = [_parse_url(piece, port) or _parse_host_port(piece, port) for piece in pieces]
    except _InvalidAddress as e:
        # Error messages must not echo text that may be part of a password.
        quoted = "an address" if "@" in text or "://" in text else repr(e.piece)
        raise UsageError(f"{what}: {quoted} {e.why}") from None
    return _merge_addresses(found, what)


def refuse_misplaced_url(what: str, text: str) -> None:
    """Raise `UsageError` if a value that cannot be an address is a URL with a password.

    A parser could split the password, and quote a piece that is no longer recognizable. A URL
    inside a command or after `NAME=` is accepted.
    """
    if re.match(r"[^\s=]*://", text) and hide_url_passwords(text) != text:
        raise UsageError(
            f"{what} cannot be a URL with a password; to test a running server, pass its URL with "
            "--nodes"
        )


class _InvalidAddress(Exception):
    def __init__(self, piece: str, why: str) -> None:
        super().__init__(why)
        self.piece, self.why = piece, why


def _merge_addresses(found: Sequence[ParsedAddresses], what: str) -> ParsedAddresses:
    """Merge parsed addresses. Raises `UsageError` if their logins or TLS settings conflict."""
    logins = {(each.username, each.password) for each in found} - {(None, None)}
    if len(logins) > 1:
        raise UsageError(
            f"{what}: the addresses have different users or passwords; use the same login for all "
            "of them"
        )
    tls = {each.tls for each in found} - {None}
    if len(tls) > 1:
        raise UsageError(f"{what}: cannot mix rediss:// (TLS) and redis:// (no TLS) addresses")
    username, password = next(iter(logins), (None, None))
    addresses = [address for each in found for address in each.addresses]
    return ParsedAddresses(
        addresses=addresses, username=username, password=password, tls=next(iter(tls), None)
    )


def _parse_url(piece: str, port: int) -> ParsedAddresses | None:
    """Parse a URL, or return None if the text is not a URL."""
    parts = _UNIX.fullmatch(piece) or _URL.fullmatch(piece)
    if parts is None:
        return None
    scheme = parts["scheme"].lower()
    if scheme not in SCHEMES:
        raise _InvalidAddress(
            piece, f"has the unsupported scheme {scheme}://; use redis://, rediss:// or unix://"
        )
    rest, _, query = parts["rest"].partition("?")
    parameters = dict(parse_qsl(query, keep_blank_values=True))
    database = parameters.pop("db", "0")
    if parameters:
        raise _InvalidAddress(
            piece, "has an unsupported query parameter after `?`; use a command-line option instead"
        )
    if scheme == "unix":
        at: Address = _parse_socket_path(piece, unquote(rest))
    else:
        host, _, path = rest.partition("/")
        database = path.strip("/") or database
        at = _parse_host_port(host, port).addresses[0]
    if database != "0":
        raise _InvalidAddress(
            piece, "selects a database other than 0, but tests run only in database 0"
        )
    name, colon, password = (parts["login"] or "").partition(":")
    # A login without a colon is ambiguous: redis-cli reads it as a password, and client libraries
    # as a user name.
    if name and not colon:
        raise _InvalidAddress(
            piece, "has an ambiguous login before the @; write NAME:PASSWORD@ or :PASSWORD@"
        )
    return ParsedAddresses(
        addresses=[at],
        username=unquote(name) or None,
        password=unquote(password) or None,
        tls=None if scheme == "unix" else SCHEMES[scheme],
    )


def _parse_socket_path(piece: str, path: str) -> Address:
    if not path.strip("/"):
        raise _InvalidAddress(piece, "has no socket path; write it as in unix:///run/redis.sock")
    return str(Path(path).expanduser().absolute()), 0


def _parse_host_port(piece: str, port: int) -> ParsedAddresses:
    """Parse `host`, `host:port` or the path of a Unix socket. `port` is the default port."""
    if "/" in piece:
        return ParsedAddresses(addresses=[_parse_socket_path(piece, piece)])
    host, colon, number = piece.rpartition(":")
    # `::1` is an IPv6 address without a port, but `::1:6379` is read as `::1` with port 6379.
    if not colon or piece.endswith("]") or (is_ipv6(piece) and not is_ipv6(host)):
        host, number = piece, str(port)
    if not number.isdecimal() or not 0 < int(number) < 65536 or not _is_host(host):
        raise _InvalidAddress(
            piece, "is not a valid address; expected host:port, as in 10.0.0.1:6379"
        )
    return ParsedAddresses(addresses=[(host.strip("[]"), int(number))])


def _is_host(text: str) -> bool:
    if ":" in text or text.startswith("["):
        return is_ipv6(text.removeprefix("[").removesuffix("]"))
    if text.replace(".", "").isnumeric():
        return _parses_as(ipaddress.IPv4Address, text)
    return _HOST.fullmatch(text) is not None


def is_ipv6(text: str) -> bool:
    return _parses_as(ipaddress.IPv6Address, text)


def _parses_as(kind: type, text: str) -> bool:
    try:
        kind(text)
    except ValueError:
        return False
    return True

"""Parsing of server addresses and URLs, which must never reveal a password."""

import os
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.errors import UsageError
from harness.inputs.addresses import format_server_addresses, parse_server_addresses
from harness.inputs.credentials import Credentials, merge_credentials
from harness.spec import Spec


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("db1", [("db1", 6379)]),
        ("10.0.0.1:7000", [("10.0.0.1", 7000)]),
        ("a:1 b:2;c:3, d:4", [("a", 1), ("b", 2), ("c", 3), ("d", 4)]),
        ("[::1]:7000", [("::1", 7000)]),
        ("::1:7000", [("::1", 7000)]),
        ("::1", [("::1", 6379)]),
        ("[2001:db8::1]", [("2001:db8::1", 6379)]),
        ("redis://db1", [("db1", 6379)]),
        ("redis://db1:7000/0", [("db1", 7000)]),
        ("redis://db1:1,db2:2", [("db1", 1), ("db2", 2)]),
        ("/run/redis.sock", [("/run/redis.sock", 0)]),
        ("unix:///run/a%20b.sock?db=0", [("/run/a b.sock", 0)]),
        ("unix:///run/a@b.sock", [("/run/a@b.sock", 0)]),
    ],
)
def test_every_address_syntax_is_parsed(text: str, found: list[tuple[str, int]]) -> None:
    assert parse_server_addresses(text).addresses == found


def test_default_port_comes_from_the_target() -> None:
    assert Spec(target="sentinel", addresses="db1").addresses == "db1:26379"
    assert Spec(target="valkey", addresses="db1").addresses == "db1:6379"


@pytest.mark.parametrize(
    ("text", "login"),
    [
        ("redis://ann:secret@db1", ("ann", "secret", False)),
        ("rediss://:secret@db1", (None, "secret", True)),
        ("redis://ann:p%40ss%2Fw%C3%B6rd@db1", ("ann", "p@ss/wörd", False)),
        ("redis://ann:p@ss,w;rd@db1:1", ("ann", "p@ss,w;rd", False)),
        ("redis://:日本@db1 redis://db2", (None, "日本", False)),
        ("unix://ann:secret@/run/redis.sock", ("ann", "secret", None)),
    ],
)
def test_url_yields_user_password_and_tls_without_showing_the_password(
    text: str, login: tuple[str | None, str, bool]
) -> None:
    found = parse_server_addresses(text)
    assert (found.username, found.password, found.tls) == login
    assert login[1] not in repr(found) + found.text


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        ("db1:x", "'db1:x' is not a valid address"),
        ("db1:70000", "is not a valid address"),
        ("1.5", "is not a valid address"),
        ("", "expected at least one address"),
        (",", "expected at least one address"),
        ("http://db1", "has the unsupported scheme http://"),
        ("redis://db1/3", "a database other than 0"),
        ("unix://", "has no socket path"),
        ("redis://db1?timeout=3", "has an unsupported query parameter"),
        ("redis://a,rediss://b", "cannot mix rediss://"),
        ("redis://:a@h1,redis://:b@h2", "different users or passwords"),
        ("redis://word@h1", "ambiguous login before the @"),
    ],
)
def test_invalid_address_gives_a_one_line_error(text: str, expected_error: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse_server_addresses(text)
    assert expected_error in str(raised.value)
    assert str(raised.value).startswith("--nodes: ")


SECRET = "xq7"


def error_of(text: str) -> str:
    """Return the error message for parsing `text` as addresses, or "" if it is valid."""
    try:
        parse_server_addresses(text)
    except UsageError as e:
        return str(e)
    return ""


@pytest.mark.slow
@settings(max_examples=500)
@given(st.text("xq7:/@ ,;?#%[]a", max_size=8), st.text(":/@ ,;?#%[]a1", max_size=12))
def test_no_error_shows_a_part_of_a_password(before: str, after: str) -> None:
    for scheme in ("redis", "rediss", "unix", "http"):
        text = f"{scheme}://{before}{SECRET}{after}@h:1"
        assert SECRET not in error_of(text)


HOSTS = st.from_regex(r"[a-z][a-z0-9-]{0,8}[a-z]", fullmatch=True) | st.ip_addresses().map(str)
PORTS = st.integers(1, 65535)
PATHS = st.text(st.characters(codec="utf-8", exclude_characters="/\0"), min_size=1).map(
    lambda name: (str(Path("/run") / f"{name}.sock"), 0)
)


@pytest.mark.slow
@given(st.lists(st.tuples(HOSTS, PORTS) | PATHS, min_size=1, max_size=4))
def test_addresses_round_trip_through_text(
    addresses: list[tuple[str, int]],
) -> None:
    assert parse_server_addresses(format_server_addresses(addresses)).addresses == addresses


def test_options_and_addresses_may_not_contradict_each_other() -> None:
    parsed = parse_server_addresses("redis://ann:secret@db1")
    assert merge_credentials(parsed, "ann", "secret").password == "secret"
    for conflicting in ({"username": "bob"}, {"password": "other"}, {"tls": True}):
        with pytest.raises(UsageError):
            merge_credentials(parsed, **conflicting)  # type: ignore[arg-type]
    with pytest.raises(UsageError, match="a Unix socket cannot use TLS"):
        merge_credentials(parse_server_addresses("/run/redis.sock"), tls=True)


def test_spec_accepts_addresses_as_nodes() -> None:
    spec = Spec(nodes="rediss://db1 db2:7000")
    assert (spec.addresses, spec.nodes, spec.tls) == ("db1:6379,db2:7000", None, True)
    assert (spec.environment, spec.node_count) == ("external", 2)
    assert Spec(nodes="4").node_count == 4


def test_spec_rejects_an_address_with_a_password() -> None:
    with pytest.raises(UsageError, match="must not contain a password") as raised:
        Spec(addresses="redis://ann:secret@db1")
    assert "secret" not in str(raised.value)


def test_non_utf8_password_from_the_environment_keeps_its_bytes() -> None:
    """Python represents the bytes of a non-UTF-8 variable as surrogates."""
    password = os.fsdecode(b"caf\xe9")
    assert Credentials(password=password).encoded() == (None, b"caf\xe9")

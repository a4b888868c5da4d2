"""Only `create_client_context` creates a TLS client context, directly or through a library."""

import re

import pytest

from tests.conftest import ROOT

CREATES_CONTEXT = re.compile(
    r"""
    create_default_context | create_ssl_context | _create_unverified_context
    | SSLContext\((?!ssl\.PROTOCOL_TLS_SERVER\))
    | SSLConnection | HTTPSConnection | \bfrom_url\(
    | \bssl=(True|[\w.]*\btls\b(?<!self\.tls)) | "ssl":\ (True|TLS) | \bverify=True
    | (\*\*|\|=\ )tls_arguments\(
    """,
    re.VERBOSE,
)
ALLOWED = {
    "harness/inputs/tls_context.py",
    # A driver uses a library as an application would, and connects only to the harness's proxy.
    "harness/plugins/applications/drivers/python.py",
    # Stores the arguments for `restore_config`, which converts them back to `Credentials`.
    "harness/redis/faults/admin_commands.py",
    # Its docstring shows how a user connects.
    "harness/plugins/applications/background/database.py",
}


def test_no_other_source_creates_a_client_context() -> None:
    files = [*ROOT.glob("harness/**/*.py"), *ROOT.glob("targets/**/*.py")]
    found = {
        path.relative_to(ROOT).as_posix()
        for path in files
        if CREATES_CONTEXT.search(path.read_text(encoding="utf-8"))
    }
    assert found == ALLOWED


@pytest.mark.parametrize(
    "source",
    [
        "ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)",
        "httpx.create_ssl_context()",
        "redis.Redis(host, ssl=login.tls)",
        "asyncio.open_connection(host, port, ssl=True)",
        "endpoint |= tls_arguments(credentials)",
    ],
)
def test_the_pattern_finds_other_ways_to_create_a_context(source: str) -> None:
    assert CREATES_CONTEXT.search(source)

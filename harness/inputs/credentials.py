"""How to log in to the servers under test."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from harness.errors import UsageError
from harness.inputs.addresses import Given, is_socket

if TYPE_CHECKING:
    import ssl


@dataclass(frozen=True, kw_only=True)
class Credentials:
    """An ACL user, a password, and TLS: `tls_ca` is a file with the CAs to trust, in the place of
    those of the machine, `tls_cert` one with a certificate for servers that want one, and its key.
    `any_name`: a trusted certificate may name another host, as servers are reached by addresses
    that nobody knew before."""

    username: str | None = None
    password: str | None = field(default=None, repr=False)
    tls: bool = False
    tls_ca: str | None = None
    tls_cert: str | None = None
    any_name: bool = False

    def context(self) -> ssl.SSLContext:
        """Return how to speak TLS to the servers. Raises OSError for files that are not right."""
        import ssl  # here, as loading OpenSSL slows down every command that needs no TLS

        made = ssl.create_default_context(cafile=self.tls_ca)
        made.check_hostname = not self.any_name
        if self.tls_cert is not None:
            made.load_cert_chain(self.tls_cert)
        return made

    def encoded(self) -> tuple[bytes | None, bytes | None]:
        """Return user and password as servers get them: in UTF-8, or the bytes that an environment
        variable had."""
        name, password = (
            None if text is None else text.encode(errors="surrogateescape")
            for text in (self.username, self.password)
        )
        return name, password


def login_of(
    given: Given, username: str | None = None, password: str | None = None, *, tls: bool = False
) -> Credentials:
    """Return what addresses and options say together. Raises `UsageError` if they contradict each
    other."""
    if given.username is not None and username not in (None, given.username):
        raise UsageError(
            "--user and the URL in --nodes specify different users; remove one of them"
        )
    if given.password is not None and password not in (None, given.password):
        raise UsageError(
            "the password in the --nodes URL differs from --password or HARNESS_PASSWORD; remove "
            "one of them"
        )
    if (given.tls or tls) and any(map(is_socket, given.addresses)):
        raise UsageError("--nodes: a Unix socket cannot use TLS; remove --tls and rediss://")
    if given.tls is False and tls:
        raise UsageError(
            "--tls conflicts with the redis:// URL in --nodes, which means no TLS; use rediss://"
        )
    return Credentials(
        username=given.username or username,
        password=given.password or password,
        tls=bool(given.tls or tls),
    )

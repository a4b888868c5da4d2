"""TLS connections for redis-py, and diagnosis of TLS mismatches between client and server.

redis-py's own TLS connections accept no context, and create one with the Python version's defaults.
The connections here use `Credentials.context` instead.

A mismatch rarely produces a useful error: a server without TLS waits for a line ending that never
comes, and a server with TLS closes the connection.
"""

import contextlib
import os
import socket
import ssl
from typing import Any, Final

import redis
import redis.asyncio

from harness.host import Address
from harness.inputs.addresses import format_server_address, is_socket
from harness.inputs.credentials import Credentials
from harness.inputs.tls_context import create_client_context

PROBE_TIMEOUT_S = 1.0
# OpenSSL's verification errors that no other CA would fix.
_WRONG_HOST_CODES: Final = (62, 64)  # X509_V_ERR_HOSTNAME_MISMATCH, X509_V_ERR_IP_ADDRESS_MISMATCH
_WRONG_TIME_CODES: Final = (9, 10)  # X509_V_ERR_CERT_NOT_YET_VALID, X509_V_ERR_CERT_HAS_EXPIRED

_contexts: dict[tuple[object, ...], ssl.SSLContext] = {}


def _shared_context(credentials: Credentials) -> ssl.SSLContext:
    """Return the context for a connection. Raises OSError for an unusable certificate file.

    Loading the trusted certificates takes about 0.1 s of CPU, so connections share a context until
    a file changes.
    """
    files = credentials.tls_ca, credentials.tls_cert, credentials.tls_key
    versions = (file and os.stat(file).st_ctime_ns for file in files)
    defaults = map(os.environ.get, ("SSL_CERT_FILE", "SSL_CERT_DIR"))
    key = *files, *versions, *defaults, credentials.any_name
    if key not in _contexts:
        _contexts[key] = credentials.context()
    return _contexts[key]


class AsyncTlsConnection(redis.asyncio.Connection):
    """An asyncio TLS connection that verifies the certificate against the host `certified_as`."""

    def __init__(self, *, credentials: Credentials, certified_as: str, **options: Any) -> None:
        super().__init__(**options)
        self._credentials = credentials
        self._certified_as = certified_as
        # Load the certificates in advance, so that loading does not count towards the timeout.
        with contextlib.suppress(OSError):  # connecting reports an unusable certificate file
            _shared_context(credentials)

    def _connection_arguments(self) -> dict[str, Any]:
        return {
            **super()._connection_arguments(),
            "ssl": _shared_context(self._credentials),
            "server_hostname": self._certified_as,
        }


class BlockingTlsConnection(redis.Connection):
    """A blocking TLS connection."""

    def __init__(self, *, credentials: Credentials, **options: Any) -> None:
        super().__init__(**options)  # type: ignore[no-untyped-call]
        self._credentials = credentials
        self._is_new = False

    def can_read(self, timeout: float = 0) -> bool:
        """Return whether a reply is pending, for which redis-py's pool discards a connection.

        The session tickets of TLS 1.3 make a new socket readable, although they are no reply.
        """
        was_new, self._is_new = self._is_new, False
        return not was_new and bool(super().can_read(timeout))

    def _connect(self) -> ssl.SSLSocket:
        self._is_new = True
        context = _shared_context(self._credentials)
        # `wrap_socket` takes over the descriptor, so this closes the socket only after an error.
        with super()._connect() as plain:  # type: ignore[no-untyped-call]
            return context.wrap_socket(plain, server_hostname=self.host)


def enable_tls(client: redis.Redis, credentials: Credentials) -> None:
    """Make a redis-py client use TLS. Call this before the client's first command."""
    client.connection_pool.connection_class = BlockingTlsConnection
    client.connection_pool.connection_kwargs["credentials"] = credentials


def tls_arguments(credentials: Credentials) -> dict[str, Any]:
    """Return the TLS settings as arguments of a redis-py connection."""
    return {
        "ssl_ca_certs": credentials.tls_ca,
        "ssl_certfile": credentials.tls_cert,
        "ssl_keyfile": credentials.tls_key,
        "ssl_check_hostname": not credentials.any_name,
    }


def diagnose_tls(address: Address, credentials: Credentials) -> str | None:
    """Describe the TLS problem that prevents a connection and its remedy, or return None."""
    if is_socket(address):
        return None
    with contextlib.suppress(OSError):
        if not credentials.tls:
            _try_handshake(address)
            return (
                f"{format_server_address(address)} requires TLS; pass --tls, or use a rediss:// URL"
            )
        if _replies_in_plaintext(address):
            return (
                f"{format_server_address(address)} does not use TLS; remove --tls, or "
                "use a redis:// URL"
            )
        return _certificate_problem(address, credentials)
    return None


def _try_handshake(address: Address) -> None:
    """Perform a TLS handshake. Raises OSError if the server does not speak TLS."""
    # Skipping verification is safe, because this probe sends no data.
    context = create_client_context(verify=False)
    with (
        socket.create_connection(address, PROBE_TIMEOUT_S) as connection,
        context.wrap_socket(connection),
    ):
        pass


def _replies_in_plaintext(address: Address) -> bool:
    """Return whether a server replies without TLS. Raises OSError if it is unreachable."""
    with socket.create_connection(address, PROBE_TIMEOUT_S) as connection:
        with contextlib.suppress(OSError):  # a TLS server may reset the connection
            connection.sendall(b"PING\r\n")
            return connection.recv(1) in (b"+", b"-")
        return False


def _certificate_problem(address: Address, credentials: Credentials) -> str | None:
    """Describe the certificate that is missing or refused if both sides use TLS. Raises OSError."""
    context = credentials.context()
    server = format_server_address(address)
    try:
        with (
            socket.create_connection(address, PROBE_TIMEOUT_S) as connection,
            context.wrap_socket(connection, server_hostname=address[0]) as secured,
        ):
            secured.recv(1)  # a missing client certificate is reported only on the first read
    except ssl.SSLCertVerificationError as e:
        why = e.verify_message.rstrip(".")
        remedy = _verification_remedy(e, credentials)
        return f"the certificate of {server} is not trusted ({why}); {remedy}"
    except ssl.SSLError as e:
        reason = e.reason or ""
        if credentials.tls_cert is None:
            if "CERTIFICATE_REQUIRED" in reason:
                return f"{server} requires a client certificate; pass --tls-cert and --tls-key"
        elif "ALERT" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason):
            why = reason.partition("ALERT_")[2].replace("_", " ").lower()
            return (
                f"{server} refused the client certificate {credentials.tls_cert} ({why}); use a "
                "valid certificate from a CA that the server trusts"
            )
    return None


def _verification_remedy(error: ssl.SSLCertVerificationError, credentials: Credentials) -> str:
    if error.verify_code in _WRONG_HOST_CODES:
        return "connect to a host name or address that the certificate lists"
    if error.verify_code in _WRONG_TIME_CODES:
        return "renew the certificate, or correct this machine's clock"
    if credentials.tls_ca is None:
        return "pass its CA certificate with --tls-ca"
    return f"check that {credentials.tls_ca} contains the CA that issued it"

"""TLS settings for redis-py, and diagnosis of TLS mismatches between client and server.

A mismatch rarely produces a useful error: a server without TLS waits for a line ending that never
comes, and a server with TLS closes the connection.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
from typing import Any

from harness.host import Address
from harness.inputs.addresses import format_server_address, is_socket
from harness.inputs.credentials import Credentials

PROBE_TIMEOUT_S = 1.0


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
    context = ssl.create_default_context()
    context.check_hostname = False
    # Skipping verification is safe, because this probe sends no data.
    context.verify_mode = ssl.CERT_NONE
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
    """Describe the certificate that is missing when both sides use TLS. Raises OSError."""
    context = credentials.context()
    try:
        with (
            socket.create_connection(address, PROBE_TIMEOUT_S) as connection,
            context.wrap_socket(connection, server_hostname=address[0]) as secured,
        ):
            secured.recv(1)  # a missing client certificate is reported only on the first read
    except ssl.SSLCertVerificationError as e:
        why = e.verify_message.rstrip(".")
        return (
            f"the certificate of {format_server_address(address)} is not trusted ({why}); "
            "pass its CA certificate "
            "with --tls-ca"
        )
    except ssl.SSLError as e:
        if "CERTIFICATE_REQUIRED" in (e.reason or ""):
            return (
                f"{format_server_address(address)} requires a client certificate; pass "
                "--tls-cert and --tls-key"
            )
    return None

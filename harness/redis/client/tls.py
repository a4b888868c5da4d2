"""Why a server and a client can't agree about TLS: one has none, or does not trust the other.

Often neither side says so: a server without TLS waits for the end of a line that never comes, and
one with TLS closes the connection.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
from typing import Any

from harness.host import Address
from harness.inputs.addresses import is_socket, shown
from harness.inputs.credentials import Credentials

ASK_S = 1.0


def tls_arguments(credentials: Credentials) -> dict[str, Any]:
    """Return the TLS settings as arguments of a redis-py connection."""
    return {
        "ssl_ca_certs": credentials.tls_ca,
        "ssl_certfile": credentials.tls_cert,
        "ssl_check_hostname": not credentials.any_name,
    }


def mismatch(address: Address, used: Credentials) -> str | None:
    """Return the cause in a sentence, and what to give; None if it is another one. `used`: by the
    client."""
    if is_socket(address):
        return None
    with contextlib.suppress(OSError):
        if not used.tls:
            _shake_hands(address)
            return f"{shown(address)} requires TLS; pass --tls, or use a rediss:// URL"
        if _answers_without(address):
            return f"{shown(address)} does not use TLS; remove --tls, or use a redis:// URL"
        return _distrust(address, used)
    return None


def _shake_hands(address: Address) -> None:
    """Begin to talk TLS. Raises OSError if the server does not."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # nothing is sent to it
    with socket.create_connection(address, ASK_S) as connection, context.wrap_socket(connection):
        pass


def _answers_without(address: Address) -> bool:
    """Return whether a server answers without TLS. Raises OSError if it can't be reached."""
    with socket.create_connection(address, ASK_S) as connection:
        with contextlib.suppress(OSError):  # one with TLS may reset the connection
            connection.sendall(b"PING\r\n")
            return connection.recv(1) in (b"+", b"-")
        return False


def _distrust(address: Address, used: Credentials) -> str | None:
    """Return which certificate is missing between two sides with TLS. Raises OSError."""
    context = used.context()
    try:
        with (
            socket.create_connection(address, ASK_S) as connection,
            context.wrap_socket(connection, server_hostname=address[0]) as secured,
        ):
            secured.recv(1)  # a server refuses a client without a certificate only now
    except ssl.SSLCertVerificationError as e:
        why = e.verify_message.rstrip(".")
        return (
            f"the certificate of {shown(address)} is not trusted ({why}); pass its CA certificate "
            "with --tls-ca"
        )
    except ssl.SSLError as e:
        if "CERTIFICATE_REQUIRED" in (e.reason or ""):
            return (
                f"{shown(address)} requires a client certificate; pass --tls-cert with a file that "
                "contains the certificate and its key"
            )
    return None

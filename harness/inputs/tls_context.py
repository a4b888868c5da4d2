"""Creates every TLS client context, so that all supported Pythons accept the same certificates."""

import ssl
from typing import Final

from harness.inputs.files import require_small_file

# Python 3.13 added two flags to its defaults. VERIFY_X509_STRICT is left out, because it rejects a
# CA without a key usage extension, which `openssl req -x509` creates and redis-cli accepts.
# VERIFY_X509_PARTIAL_CHAIN lets the user trust an intermediate CA without its root, as in kubectl.
VERIFY_FLAGS: Final = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN


def create_client_context(
    *,
    ca_file: str | None = None,
    ca_data: str | None = None,
    cert_file: str | None = None,
    key_file: str | None = None,
    check_hostname: bool = True,
    verify: bool = True,
) -> ssl.SSLContext:
    """Create a client's TLS context. Raises OSError for missing or invalid certificates.

    Args:
        ca_file, ca_data: The CAs to trust instead of the system's, as a PEM file or as PEM text.
        cert_file: A file with the client certificate.
        key_file: A file with the certificate's private key, if `cert_file` does not contain it.
        check_hostname: Verify that the server's certificate names the host.
        verify: Verify the server's certificate. False also skips the host name.
    """
    if ca_data == "":  # Python would trust the system's CAs instead
        raise ssl.SSLError("the CA data is empty")
    for file in filter(None, (ca_file, cert_file, key_file)):
        require_small_file(file)
    context = ssl.create_default_context(cafile=ca_file, cadata=ca_data)
    context.verify_flags = VERIFY_FLAGS
    context.check_hostname = verify and check_hostname
    context.verify_mode = ssl.CERT_REQUIRED if verify else ssl.CERT_NONE
    if cert_file is not None:
        # Without a password, OpenSSL would prompt for a passphrase at every connection.
        context.load_cert_chain(cert_file, key_file, password="")
    return context

"""Creates the certificates with which the fault proxy serves TLS to applications.

Each run has its own CA, whose key is never written to disk. Applications trust the CA through files
that are named in the environment variables of their runtimes.
"""

import datetime
import os
import ssl
import tempfile
from collections.abc import Sequence
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from harness.inputs.files import read_bounded
from harness.plugins.applications.proxy import BUNDLE, CA
from harness.plugins.applications.proxy.private_hosts import HOST_NAME

VALIDITY: Final = datetime.timedelta(days=30)
SKEW: Final = datetime.timedelta(days=1)  # allows for clock skew in containers
HOSTS: Final = ("127.0.0.1", "::1")
# Usual locations of the system's trusted CAs, in case OpenSSL reports none.
SYSTEM_CA_FILES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
)

Key = ec.EllipticCurvePrivateKey


def create_server_context(folder: Path) -> ssl.SSLContext:
    """Create a CA and a certificate for the loopback interface; return the server's TLS context.

    Writes the CA to `ca.pem` in `folder`, and the CA plus the system's CAs to `bundle.pem`.
    """
    ca_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    ca = _sign_certificate("harness", ca_key, "harness", ca_key, _ca_extensions(ca_key))
    certificate = _sign_certificate(
        "localhost", key, "harness", ca_key, _server_extensions(key, ca_key)
    )
    folder.mkdir(parents=True, exist_ok=True)
    (folder / CA).write_bytes(_pem(ca))
    (folder / BUNDLE).write_bytes(_system_cas() + _pem(ca))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    plain = serialization.NoEncryption()
    text = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, plain
    ) + _pem(certificate)
    # `load_cert_chain` accepts only files. The temporary file is readable only by this user.
    with tempfile.NamedTemporaryFile() as file:
        file.write(text)
        file.flush()
        context.load_cert_chain(file.name)
    return context


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _sign_certificate(
    name: str,
    key: Key,
    issuer: str,
    issuer_key: Key,
    extensions: Sequence[tuple[x509.ExtensionType, bool]],
) -> x509.Certificate:
    now = datetime.datetime.now(datetime.UTC)
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)]))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - SKEW)
        .not_valid_after(now + VALIDITY)
    )
    for extension, critical in extensions:
        builder = builder.add_extension(extension, critical)
    return builder.sign(issuer_key, hashes.SHA256())


def _ca_extensions(key: Key) -> list[tuple[x509.ExtensionType, bool]]:
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=True,
        crl_sign=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return [
        (x509.BasicConstraints(ca=True, path_length=0), True),
        (usage, True),
        (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
    ]


def _server_extensions(key: Key, ca: Key) -> list[tuple[x509.ExtensionType, bool]]:
    names = [
        x509.DNSName("localhost"),
        x509.DNSName(HOST_NAME),
        *(x509.IPAddress(ip_address(host)) for host in HOSTS),
    ]
    return [
        (x509.BasicConstraints(ca=False, path_length=None), True),
        (x509.SubjectAlternativeName(names), False),
        (x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), False),
        (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
        (x509.AuthorityKeyIdentifier.from_issuer_public_key(ca.public_key()), False),
    ]


def _system_cas() -> bytes:
    """Return the system's trusted CAs, so that applications can still reach other hosts."""
    candidates = (
        os.environ.get("SSL_CERT_FILE"),
        ssl.get_default_verify_paths().cafile,
        *SYSTEM_CA_FILES,
    )
    for file in candidates:
        if file and Path(file).is_file():
            return read_bounded(file).rstrip() + b"\n"
    return b""

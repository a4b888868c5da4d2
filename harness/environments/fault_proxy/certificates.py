"""Certificates for the addresses at which other programs reach servers with TLS.

Each run has a CA of its own, whose key is never written. Programs trust it by files that the
variables of their runtimes name.
"""

from __future__ import annotations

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

from harness.environments.fault_proxy import BUNDLE, CA

VALID: Final = datetime.timedelta(days=30)
SKEW: Final = datetime.timedelta(days=1)  # of the clocks of containers
HOSTS: Final = ("127.0.0.1", "::1")
# Where systems keep the CAs that they trust, if OpenSSL does not say.
SYSTEM: Final = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt",
                 "/etc/ssl/cert.pem")  # fmt: skip

Key = ec.EllipticCurvePrivateKey


def certified(folder: Path) -> ssl.SSLContext:
    """Make a CA and a certificate for the loopback interface. Return the context of who serves
    with it. The folder gets the CA (`ca.pem`), and it with all that is trusted here
    (`bundle.pem`)."""
    ca_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    ca = _signed("harness", ca_key, "harness", ca_key, _of_ca(ca_key))
    own = _signed("localhost", key, "harness", ca_key, _of_server(key, ca_key))
    folder.mkdir(parents=True, exist_ok=True)
    (folder / CA).write_bytes(_pem(ca))
    (folder / BUNDLE).write_bytes(_trusted_here() + _pem(ca))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    plain = serialization.NoEncryption()
    text = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, plain
    ) + _pem(own)
    with tempfile.NamedTemporaryFile() as file:  # for this user alone, as OpenSSL wants a file
        file.write(text)
        file.flush()
        context.load_cert_chain(file.name)
    return context


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _signed(
    name: str, key: Key, issuer: str, by: Key, extensions: Sequence[tuple[x509.ExtensionType, bool]]
) -> x509.Certificate:
    now = datetime.datetime.now(datetime.UTC)
    made = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)]))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - SKEW)
        .not_valid_after(now + VALID)
    )
    for extension, critical in extensions:
        made = made.add_extension(extension, critical)
    return made.sign(by, hashes.SHA256())


def _of_ca(key: Key) -> list[tuple[x509.ExtensionType, bool]]:
    usage = x509.KeyUsage(
        digital_signature=True, key_cert_sign=True, crl_sign=True, content_commitment=False,
        key_encipherment=False, data_encipherment=False, key_agreement=False, encipher_only=False,
        decipher_only=False,
    )  # fmt: skip
    return [
        (x509.BasicConstraints(ca=True, path_length=0), True),
        (usage, True),
        (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
    ]


def _of_server(key: Key, ca: Key) -> list[tuple[x509.ExtensionType, bool]]:
    names = [x509.DNSName("localhost"), *(x509.IPAddress(ip_address(host)) for host in HOSTS)]
    return [
        (x509.BasicConstraints(ca=False, path_length=None), True),
        (x509.SubjectAlternativeName(names), False),
        (x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), False),
        (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
        (x509.AuthorityKeyIdentifier.from_issuer_public_key(ca.public_key()), False),
    ]


def _trusted_here() -> bytes:
    """Return the CAs that programs trust without us, so that they still reach other hosts."""
    known = (os.environ.get("SSL_CERT_FILE"), ssl.get_default_verify_paths().cafile, *SYSTEM)
    for file in known:
        if file and Path(file).is_file():
            return Path(file).read_bytes().rstrip() + b"\n"
    return b""

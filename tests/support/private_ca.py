"""Private CAs as users create them, without the extensions that VERIFY_X509_STRICT requires."""

import datetime
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from harness.environments.ports import LOOPBACK

DAY = datetime.timedelta(days=1)


class Certificate:
    """A certificate for an IP address, or a CA if `address` is None.

    Attributes:
        file: The certificate alone.
        key_pair: The certificate, its issuers and its private key.
    """

    def __init__(
        self,
        file: Path,
        issuer: Certificate | None = None,
        address: str | None = None,
        *,
        expired: bool = False,
    ) -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name.from_rfc4514_string(f"CN={file.stem}")
        signer = issuer or self
        now = datetime.datetime.now(datetime.UTC)
        builder = (
            x509.CertificateBuilder()
            .subject_name(self._name)
            .issuer_name(signer._name)
            .public_key(self._key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - 2 * DAY)
            .not_valid_after(now - DAY if expired else now + DAY)
            .add_extension(x509.BasicConstraints(address is None, None), critical=True)
        )
        if address is not None:
            names = x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))])
            builder = builder.add_extension(names, critical=False)
        pem = serialization.Encoding.PEM
        text = builder.sign(signer._key, hashes.SHA256()).public_bytes(pem)
        self._chain: bytes = text + (issuer._chain if issuer else b"")
        key = self._key.private_bytes(
            pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        self.file, self.key_pair = str(file), str(file.with_suffix(".pair"))
        file.write_bytes(text)
        Path(self.key_pair).write_bytes(self._chain + key)


class PrivateCa:
    """A root CA, an intermediate CA, certificates that the latter issued, and an unrelated CA."""

    def __init__(self, folder: Path) -> None:
        self.root = Certificate(folder / "root.pem")
        self.intermediate = Certificate(folder / "intermediate.pem", self.root)
        self.valid = Certificate(folder / "valid.pem", self.intermediate, LOOPBACK)
        self.expired = Certificate(folder / "old.pem", self.intermediate, LOOPBACK, expired=True)
        self.other_host = Certificate(folder / "other-host.pem", self.intermediate, "192.0.2.1")
        self.unrelated = Certificate(folder / "unrelated.pem")

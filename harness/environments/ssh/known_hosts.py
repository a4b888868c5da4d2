"""Verifies host keys against known_hosts files, in the format that sshd(8) describes.

paramiko's own parser knows neither markers nor patterns, and only one key of each type per host.
"""

import base64
import contextlib
import hmac
import re
import time
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from harness.errors import UsageError

CERTIFICATE_SUFFIX = "-cert-v01@openssh.com"
AUTHORITY, REVOKED = "@cert-authority", "@revoked"


class HostKeyRejected(UsageError):
    """The known_hosts files do not vouch for a host's key."""


class _Entry(NamedTuple):
    marker: str
    key_type: str
    key: bytes


class KnownHost:
    """The entries for one host. It is a host key policy for a paramiko client that has no keys.

    Attributes:
        is_verified: Whether the host has presented an accepted key, after which the login begins.
    """

    def __init__(self, text: str, host: str, port: int) -> None:
        self.is_verified = False
        self._host = host.lower()
        any_port = [*_entries_for(self._host, text)]
        this_port = [*_entries_for(f"[{self._host}]:{port}", text)] if port != 22 else []
        self._revoked = {each.key for each in (*any_port, *this_port) if each.marker == REVOKED}
        # Entries without a port apply unless the port has its own.
        self._keys, self._authorities = (
            [each for each in this_port if each.marker == marker]
            or [each for each in any_port if each.marker == marker]
            for marker in ("", AUTHORITY)
        )

    def create_transport(self, *arguments: Any, **options: Any) -> Any:
        """Return a paramiko transport that prefers the kinds of key that the entries can verify."""
        import paramiko

        def rank(algorithm: str) -> tuple[bool, bool]:
            is_certified = bool(self._authorities) and algorithm.endswith(CERTIFICATE_SUFFIX)
            key_type = re.sub("rsa-sha2-.*", "ssh-rsa", algorithm.removesuffix(CERTIFICATE_SUFFIX))
            return not is_certified, all(each.key_type != key_type for each in self._keys)

        class Transport(paramiko.Transport):  # type: ignore[misc]
            @property
            def preferred_keys(self) -> Sequence[str]:
                return sorted(super().preferred_keys, key=rank)

        return Transport(*arguments, **options)

    def missing_host_key(self, client: Any, hostname: str, key: Any) -> None:
        """Verify the key that a host presented, before the login. Raises `HostKeyRejected`."""
        self._reject_revoked(key.asbytes())
        if key.public_blob is not None:
            problem = self._certificate_problem(key.public_blob)
        elif self._keys:
            problem = (
                "key does not match the key in known_hosts; the host was reinstalled, or it is a "
                "different machine"
            )
        else:
            problem = (
                "key is unknown; verify the key and add it (for example with ssh-keyscan) to "
                "~/.ssh/known_hosts or to the --known-hosts file"
            )
        if problem and all(each.key != key.asbytes() for each in self._keys):
            raise HostKeyRejected(f"the SSH host {problem}")
        self.is_verified = True

    def _reject_revoked(self, *keys: bytes) -> None:
        if self._revoked.intersection(keys):
            raise HostKeyRejected(
                f"known_hosts marks the SSH host key or its authority as {REVOKED}; replace the key"
            )

    def _certificate_problem(self, blob: Any) -> str | None:
        from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
        from cryptography.hazmat.primitives import serialization as formats

        try:
            line = b"%b %b" % (blob.key_type.encode(), base64.b64encode(blob.key_blob))
            certificate: Any = formats.load_ssh_public_identity(line)
            certificate.verify_cert_signature()
        except ValueError, InvalidSignature, UnsupportedAlgorithm:
            return "certificate has an invalid or unsupported signature; sign the host key again"
        line = certificate.signature_key().public_bytes(
            formats.Encoding.OpenSSH, formats.PublicFormat.OpenSSH
        )
        authority = base64.b64decode(line.split()[1])
        self._reject_revoked(authority, blob.key_blob)
        if all(each.key != authority for each in self._authorities):
            return f"certificate has an unknown authority; add it to known_hosts as {AUTHORITY}"
        if certificate.type != formats.SSHCertificateType.HOST or certificate.critical_options:
            return "certificate is not a plain host certificate; create it with ssh-keygen -h"
        now = time.clock_gettime(time.CLOCK_REALTIME)
        if not certificate.valid_after <= now < certificate.valid_before:
            return "certificate has expired or is not valid yet; sign the host key again"
        names = [each.decode(errors="replace") for each in certificate.valid_principals]
        if names and not any(_matches_pattern(self._host, each) for each in names):
            return f"certificate is valid only for {', '.join(names)}; use such a name"
        return None


def _entries_for(name: str, text: str) -> Iterator[_Entry]:
    for fields in map(str.split, text.splitlines()):
        if not fields or fields[0].startswith("#"):
            continue
        with contextlib.suppress(ValueError):  # OpenSSH skips malformed lines too
            marker = fields.pop(0) if fields[0].startswith("@") else ""
            hosts, key_type, key, *_ = fields
            if _matches(name, hosts):
                yield _Entry(marker, key_type, base64.b64decode(key, validate=True))


def _matches(name: str, hosts: str) -> bool:
    """Return whether a name matches a hashed name, or a list of patterns and negated patterns."""
    if hosts.startswith("|1|"):
        salt, digest = map(base64.b64decode, hosts.split("|")[2:])
        return hmac.digest(salt, name.encode(), "sha1") == digest
    matching = [each for each in hosts.split(",") if _matches_pattern(name, each.removeprefix("!"))]
    return bool(matching) and not any(each.startswith("!") for each in matching)


def _matches_pattern(name: str, pattern: str) -> bool:
    regex = re.escape(pattern.lower()).replace(r"\*", ".*").replace(r"\?", ".")
    return re.fullmatch(regex, name) is not None

"""Every kind of known_hosts line, against a real sshd, with OpenSSH's client as the reference."""

import asyncio
import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.environments.ssh.config import Login
from harness.environments.ssh.connection import HostConnection
from harness.errors import UsageError
from harness.inputs.deployment_options import Place
from tests.support.daemon import Daemon
from tests.support.exploration import soak
from tests.support.hosts import SshHosts

PORT = 2222
KEY_TYPES = {"key": "ed25519", "second": "ecdsa", "other": "ed25519", "ca": "ed25519"}
AUTHORITY = "@cert-authority * {ca}"
# The harness is stricter here: OpenSSH accepts this host by the entry without a port.
CONFLICT = "[{host}]:2222 {other}\n{host} {key}"
# The file's content, and the expected error.
LINES = {
    "[{host}]:2222 {key} a comment": "",
    "[{host}]:2222 {second}": "",
    "{host} {key}": "",
    "{hashed}": "",
    "# comment\nmalformed\n@cert-authority *.example.org {ca}\n[1?.*]:*,!db {key}": "",
    "[{host}]:2222 {other}\n[{host}]:2222 {key}": "",
    CONFLICT: "does not match",
    "[{host}]:2223 {key}": "key is unknown",
    "*,!*{host}* {key}": "key is unknown",
    "* {key}\n@revoked * {key}": "@revoked",
    "* {key}\n@revoked elsewhere {key}": "",
    "* {ca}": "does not match",
    AUTHORITY: "",
    AUTHORITY + "\n@revoked * {ca}": "@revoked",
    AUTHORITY + "\n@revoked * {key}": "@revoked",
    "@cert-authority * {other}": "unknown authority",
    "@cert-authority * {other}\n* {key}": "",
}


def keygen(folder: Path, *arguments: str) -> None:
    subprocess.run(["ssh-keygen", "-q", *arguments], cwd=folder, check=True, capture_output=True)


@contextlib.contextmanager
def certified_host(ssh: SshHosts, folder: Path, *signing: str) -> Iterator[dict[str, str]]:
    """Run a further sshd with a certificate, and yield the values for the lines' placeholders."""
    values = {"host": ssh.addresses[0]}
    for name, kind in KEY_TYPES.items():
        keygen(folder, "-t", kind, "-N", "", "-C", "", "-f", name)
        values[name] = (folder / f"{name}.pub").read_text().strip()
    keygen(folder, "-s", "ca", "-I", "db", "-h", "-n", values["host"], *signing, "key.pub")
    (folder / "hashed").write_text("[{host}]:2222 {key}\n".format(**values))
    keygen(folder, "-H", "-f", "hashed")
    (folder / "sshd.conf").write_text(
        f"ListenAddress {values['host']}:{PORT}\nHostKey {folder}/key\nHostKey {folder}/second\n"
        f"HostCertificate {folder}/key-cert.pub\nAuthorizedKeysFile {ssh.identity}.pub\n"
        "StrictModes no\nPidFile none\n"
    )
    sshd = [shutil.which("sshd") or "/usr/sbin/sshd", "-D", "-e", "-f", f"{folder}/sshd.conf"]
    daemon = Daemon(["ip", "netns", "exec", ssh.names[0], *sshd])
    try:
        daemon.until_it_listens(PORT, values["host"])
        yield values | {"hashed": (folder / "hashed").read_text()}
    finally:
        daemon.stop()


async def login_error(ssh: SshHosts, file: Path) -> str:
    place = Place(identity=str(ssh.identity), known_hosts=str(file))
    connection = HostConnection(Login("db", ssh.addresses[0], "root", PORT), place)
    try:
        await connection.open()
    except UsageError as e:
        return str(e)
    finally:
        await connection.close()
    return ""


def openssh_logs_in(ssh: SshHosts, file: Path) -> bool:
    argv = ["ssh", "-F", "none", "-i", str(ssh.identity), "-p", str(PORT), "-oBatchMode=yes"]
    argv += [f"-oUserKnownHostsFile={file}", f"root@{ssh.addresses[0]}", "true"]
    return subprocess.run(argv, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("client", ["harness", soak("openssh")])
def test_each_kind_of_line_is_honoured(ssh: SshHosts, tmp_path: Path, client: str) -> None:
    file = tmp_path / "known_hosts"
    with certified_host(ssh, tmp_path) as values:
        for lines, expected in LINES.items():
            file.write_text(lines.format(**values) + "\n")
            if client == "openssh":
                assert openssh_logs_in(ssh, file) == (not expected) or lines == CONFLICT, lines
            else:
                error = asyncio.run(login_error(ssh, file))
                assert expected in error if expected else not error, (lines, error)


@pytest.mark.parametrize(
    ("signing", "expected"), [(("-V", "-2d:-1d"), "expired"), (("-n", "db9"), "valid only for db9")]
)
def test_a_certificate_must_be_current_and_name_the_host(
    ssh: SshHosts, tmp_path: Path, signing: tuple[str, str], expected: str
) -> None:
    with certified_host(ssh, tmp_path, *signing) as values:
        (tmp_path / "known_hosts").write_text(AUTHORITY.format(**values))
        assert expected in asyncio.run(login_error(ssh, tmp_path / "known_hosts"))

"""A failed SSH login is a usage error for every kind of key, against an sshd on the loopback."""

import asyncio
import contextlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.environments.ports import LOOPBACK, PortReservations
from harness.environments.ssh.config import Login
from harness.environments.ssh.connection import PASSWORD, HostConnection
from harness.errors import UsageError
from harness.inputs.deployment_options import Place
from tests.support.daemon import Daemon

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(
        os.geteuid() != 0 or not shutil.which("sshd"), reason="needs root and openssh-server"
    ),
]

REJECTED = "the host rejected the key"
# The options of ssh-keygen for each key, and why its login fails if the host does not know it.
KEYS = {
    "ed25519": ("-t ed25519", "Authentication failed"),
    "ecdsa": ("-t ecdsa", REJECTED),
    "rsa": ("-t rsa -b 2048", REJECTED),
    "pem": ("-t rsa -b 2048 -m PEM", REJECTED),
    "pkcs8": ("-t ecdsa -m PKCS8", "no key in the OpenSSH or traditional PEM format"),
}


async def log_in(folder: Path, port: int, key: str) -> None:
    place = Place(identity=str(folder / key), known_hosts=str(folder / "known_hosts"))
    connection = HostConnection(Login("db", LOOPBACK, "root", port), place)
    try:
        await connection.open()
    finally:
        await connection.close()


def test_a_rejected_key_of_any_kind_is_a_failed_login(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))  # the user's own keys take no part
    for name in ("SSH_AUTH_SOCK", PASSWORD):
        monkeypatch.delenv(name, raising=False)
    for name, (options, _) in KEYS.items():
        argv = ["ssh-keygen", "-q", "-N", "", "-f", name, *options.split()]
        subprocess.run(argv, cwd=tmp_path, check=True)
    (tmp_path / "known_hosts").write_text(f"* {(tmp_path / 'ed25519.pub').read_text()}")
    Path("/run/sshd").mkdir(exist_ok=True)
    with contextlib.ExitStack() as stack:
        port = stack.enter_context(contextlib.closing(PortReservations())).take()
        (tmp_path / "sshd.conf").write_text(
            f"ListenAddress {LOOPBACK}:{port}\nHostKey {tmp_path}/ed25519\nStrictModes no\n"
            f"AuthorizedKeysFile {tmp_path}/authorized\nPidFile none\nPasswordAuthentication no\n"
        )
        daemon = Daemon([shutil.which("sshd") or "", "-D", "-e", "-f", tmp_path / "sshd.conf"])
        stack.callback(daemon.stop)
        daemon.until_it_listens(port)
        for name, (_, reason) in KEYS.items():
            with pytest.raises(UsageError, match=rf"SSH authentication failed \({reason}"):
                asyncio.run(log_in(tmp_path, port, name))
        shutil.copy(tmp_path / "rsa.pub", tmp_path / "authorized")
        asyncio.run(log_in(tmp_path, port, "rsa"))

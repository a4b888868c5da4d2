"""How clients log in: non-ASCII passwords, Unix sockets, and mismatched TLS settings."""

from __future__ import annotations

import asyncio
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import redis

from harness.cli import run_command
from harness.environments.ports import LOOPBACK, Ports
from harness.errors import UsageError
from harness.host import Address
from harness.redis.client import ConnectFailed, Credentials, RedisConnection, connection
from tests.conftest import require
from tests.conftest import server as binary
from tests.support.daemon import redis_process

pytestmark = pytest.mark.real
PASSWORD = "pä ss,日本@/"
IN_A_URL = "p%C3%A4%20ss,日本@%2F"


@dataclass
class Server:
    port: int
    tls_port: int
    path: str


def certificate(folder: Path) -> list[str]:
    """Create a key and a self-signed certificate, and return the server options for TLS."""
    key, file = folder / "key.pem", folder / "cert.pem"
    argv = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
            "-nodes", "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost",
            "-keyout", key, "-out", file]  # fmt: skip
    try:
        subprocess.run(argv, check=True, capture_output=True)
    except OSError:
        require(False, "openssl is not installed")
    return ["--tls-cert-file", str(file), "--tls-key-file", str(key), "--tls-ca-cert-file",
            str(file), "--tls-auth-clients", "no"]  # fmt: skip


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server with a password and a user `Zoë`, on a plain port, a TLS port and a socket."""
    folder = tmp_path_factory.mktemp("server")
    reserved = Ports()
    made = Server(reserved.take(), reserved.take(), str(folder / "a b.sock"))
    # The Redis binary from the wheel is built without TLS.
    process = redis_process(
        binary("redis-7.0"), folder, made.port, "--tls-port", str(made.tls_port),
        "--unixsocket", made.path, "--requirepass", PASSWORD, "--user", "Zoë", "on",
        f">{PASSWORD.replace(' ', '')}", "~*", "&*", "+@all", *certificate(folder),
    )  # fmt: skip
    yield made
    process.stop()
    reserved.close()


def ask(address: Address, credentials: Credentials, *command: Any) -> Any:
    async def asked() -> Any:
        opened = RedisConnection(address, credentials, 3.0)
        await opened.open()
        try:
            return await opened.call(*command)
        finally:
            await opened.close()

    return asyncio.run(asked())


@pytest.mark.parametrize("packs", ["hiredis", "redis-py"])
def test_names_and_passwords_are_sent_in_utf_8(
    server: Server, packs: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if packs == "redis-py":
        monkeypatch.setattr(connection, "_pack", None)
    address = (LOOPBACK, server.port)
    assert ask(address, Credentials(password=PASSWORD), "ACL", "WHOAMI") == "default"
    own = Credentials(username="Zoë", password=PASSWORD.replace(" ", ""))
    assert ask(address, own, "ECHO", "ü日").encode("latin-1").decode() == "ü日"
    assert ask(address, own, "ACL", "WHOAMI").encode("latin-1").decode() == "Zoë"
    with pytest.raises(ConnectFailed, match="invalid username-password"):
        ask(address, Credentials(password="falsch ü"), "PING")


def test_a_client_connects_by_a_unix_socket(server: Server) -> None:
    said = ask((server.path, 0), Credentials(password=PASSWORD), "CLIENT", "LIST")
    assert server.path in said


@pytest.mark.parametrize("nemesis", ["none", "reset"])
def test_a_run_by_a_url_keeps_no_password(
    server: Server, nemesis: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """With the `reset` fault, clients reach the Unix socket through the proxy."""
    at = server.path.replace(" ", "%20")
    code = run_command(["run", "--nodes", f"unix://:{IN_A_URL}@{at}", "--nemesis", nemesis,
                        "--time-limit", "1500ms", "--seed", "1",
                        "--results", str(tmp_path)])  # fmt: skip
    out, err = capfd.readouterr()
    assert code == 0, out + err
    assert f"--nodes unix://{at} " in out
    written = b"".join(p.read_bytes() for p in tmp_path.rglob("*") if p.is_file())
    for secret in ("日本", IN_A_URL, "\\u65e5"):
        assert secret not in out + err
        assert secret.encode() not in written


def test_commands_of_the_user_find_the_socket(
    server: Server, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    on, told = tmp_path / "on", tmp_path / "told"
    command = f'begin=touch {on}; echo "$HARNESS_PRIMARY" >{told};heal=rm {on};probe=test -e {on}'
    at = server.path.replace(" ", "%20")
    code = run_command(["run", "--nodes", f"unix://:{IN_A_URL}@{at}", "--nemesis", "mine",
                        "--fault-command", "mine", command, "--time-limit", "3s",
                        "--interval", "1s", "--seed", "1",
                        "--results", str(tmp_path / "results")])  # fmt: skip
    assert code == 0, capfd.readouterr()
    assert told.read_text() == f"{server.path}\n"


@pytest.mark.parametrize("target", ["redis", "sentinel"])
def test_tls_on_one_side_only_is_told_with_its_cause(
    server: Server, target: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    for port, options, said in (
        (server.port, ["--tls"], "does not use TLS; remove --tls"),
        (server.tls_port, [], "requires TLS; pass --tls"),
    ):
        code = run_command(["run", "--target", target, "--nodes", f"{LOOPBACK}:{port}", *options,
                            "--results", str(tmp_path)])  # fmt: skip
        err = capfd.readouterr().err
        assert (code, len(err.splitlines())) == (253, 1), err
        assert f"--nodes: {LOOPBACK}:{port} {said}" in err


def test_a_certificate_that_one_side_misses_is_asked_for(
    server: Server, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    def refused(*options: str, code: int = 253) -> str:
        words = ["run", "--nodes", f"rediss://:{IN_A_URL}@localhost:{server.tls_port}"]
        assert run_command([*words, *options, "--results", str(tmp_path)]) == code
        err = capfd.readouterr().err
        assert len(err.splitlines()) == 1
        return err

    assert "; pass its CA certificate with --tls-ca" in refused()
    missing = str(tmp_path / "missing.pem")
    assert (
        refused("--tls-ca", missing, code=254) == f"harness: --tls-ca {missing}: file not found\n"
    )
    with redis.Redis(port=server.port, password=PASSWORD) as client:
        client.config_set("tls-auth-clients", "yes")
        try:
            ca = client.config_get("tls-ca-cert-file")["tls-ca-cert-file"]
            assert "requires a client certificate; pass --tls-cert" in refused("--tls-ca", ca)
            said = refused("--tls-ca", ca, "--tls-cert", ca, code=254)
            assert (
                said
                == f"harness: --tls-cert {ca}: the file must contain a PEM certificate and its "
                "private key\n"
            )
        finally:
            client.config_set("tls-auth-clients", "no")


def test_a_port_that_nobody_serves_is_no_question_of_tls() -> None:
    from harness.redis.client.tls import diagnose_tls

    with socket.socket() as bound:  # bound, but not listening
        bound.bind((LOOPBACK, 0))
        assert diagnose_tls(bound.getsockname(), Credentials(tls=True)) is None
        assert diagnose_tls(bound.getsockname(), Credentials()) is None


def test_servers_that_the_harness_starts_take_any_password(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    code = run_command(["run", "--password", PASSWORD, "--time-limit", "1", "--seed", "1",
                        "--nodes", "2", "--results", str(tmp_path)])  # fmt: skip
    assert code == 0, capfd.readouterr()


def test_nodes_of_a_cluster_are_not_called_by_a_socket() -> None:
    from targets.replicated.cluster import Cluster

    with pytest.raises(UsageError, match="must be given as host:port"):
        Cluster.nodes_behind([("/run/redis.sock", 0)], Credentials())

"""How clients log in: non-ASCII passwords, Unix sockets, and mismatched TLS settings."""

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
from harness.environments.ports import LOOPBACK, PortReservations
from harness.errors import UsageError
from harness.host import Address
from harness.redis.client import ConnectFailed, Credentials, RedisConnection, connection
from tests.conftest import require_server_binary as binary
from tests.conftest import skip_unless_available
from tests.environments.plans import OVERTIME, plan_options
from tests.support.conditions import PROGRESS
from tests.support.daemon import redis_process
from tests.support.exploration import soak

pytestmark = pytest.mark.real
PASSWORD = "pä ss,日本@/"
URL_ENCODED_PASSWORD = "p%C3%A4%20ss,日本@%2F"


@dataclass
class Server:
    port: int
    tls_port: int
    path: str


def create_certificate(folder: Path) -> list[str]:
    """Create a key and a self-signed certificate, and return the server options for TLS."""
    key, file = folder / "key.pem", folder / "cert.pem"
    argv = [
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
        "-subj",
        "/CN=localhost",
        "-addext",
        "subjectAltName=DNS:localhost",
        "-keyout",
        key,
        "-out",
        file,
    ]
    try:
        subprocess.run(argv, check=True, capture_output=True)
    except OSError:
        skip_unless_available(False, "openssl is not installed")
    return [
        "--tls-cert-file",
        str(file),
        "--tls-key-file",
        str(key),
        "--tls-ca-cert-file",
        str(file),
        "--tls-auth-clients",
        "no",
    ]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server with a password and a user `Zoë`, on a plain port, a TLS port and a socket."""
    folder = tmp_path_factory.mktemp("server")
    reserved = PortReservations()
    endpoints = Server(reserved.take(), reserved.take(), str(folder / "a b.sock"))
    # The Redis binary from the Python wheel is built without TLS, so use another binary.
    process = redis_process(
        binary("redis-7.0"),
        folder,
        endpoints.port,
        "--tls-port",
        str(endpoints.tls_port),
        "--unixsocket",
        endpoints.path,
        "--requirepass",
        PASSWORD,
        "--user",
        "Zoë",
        "on",
        f">{PASSWORD.replace(' ', '')}",
        "~*",
        "&*",
        "+@all",
        *create_certificate(folder),
    )
    yield endpoints
    process.stop()
    reserved.close()


def send_command(address: Address, credentials: Credentials, *command: Any) -> Any:
    async def connect_and_call() -> Any:
        opened = RedisConnection(address, credentials, 3.0)
        await opened.open()
        try:
            return await opened.call(*command)
        finally:
            await opened.close()

    return asyncio.run(connect_and_call())


@pytest.mark.parametrize("packs", ["hiredis", "redis-py"])
def test_names_and_passwords_are_sent_in_utf_8(
    server: Server, packs: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if packs == "redis-py":
        monkeypatch.setattr(connection, "_hiredis_pack_command", None)
    address = (LOOPBACK, server.port)
    assert send_command(address, Credentials(password=PASSWORD), "ACL", "WHOAMI") == "default"
    own = Credentials(username="Zoë", password=PASSWORD.replace(" ", ""))
    assert send_command(address, own, "ECHO", "ü日").encode("latin-1").decode() == "ü日"
    assert send_command(address, own, "ACL", "WHOAMI").encode("latin-1").decode() == "Zoë"
    with pytest.raises(ConnectFailed, match="invalid username-password"):
        send_command(address, Credentials(password="falsch ü"), "PING")


def test_a_client_connects_by_a_unix_socket(server: Server) -> None:
    clients = send_command((server.path, 0), Credentials(password=PASSWORD), "CLIENT", "LIST")
    assert server.path in clients


@pytest.mark.parametrize("nemesis", ["none", "reset"])
def test_a_password_in_a_url_is_neither_printed_nor_stored(
    server: Server, nemesis: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """With the `reset` fault, clients reach the Unix socket through the proxy."""
    plan = [] if nemesis == "none" else [{"at_s": 0.5, "until_s": 1, "fault": nemesis}]
    at = server.path.replace(" ", "%20")
    code = run_command(
        [
            "run",
            "--nodes",
            f"unix://:{URL_ENCODED_PASSWORD}@{at}",
            *plan_options(tmp_path, plan, 1.5),
            *OVERTIME,
            "--results",
            str(tmp_path),
        ]
    )
    out, err = capfd.readouterr()
    assert code == 0, out + err
    assert f"--nodes unix://{at} " in out
    written = b"".join(p.read_bytes() for p in tmp_path.rglob("*") if p.is_file())
    for secret in ("日本", URL_ENCODED_PASSWORD, "\\u65e5"):
        assert secret not in out + err
        assert secret.encode() not in written


def test_fault_commands_receive_the_socket_path_of_the_primary(
    server: Server, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    fault_marker, primary_file = tmp_path / "on", tmp_path / "primary"
    command = (
        f'begin=touch {fault_marker}; echo "$HARNESS_PRIMARY" >{primary_file};'
        f"heal=rm {fault_marker};probe=test -e {fault_marker}"
    )
    at = server.path.replace(" ", "%20")
    code = run_command(
        [
            "run",
            "--nodes",
            f"unix://:{URL_ENCODED_PASSWORD}@{at}",
            "--fault-command",
            "mine",
            command,
            *plan_options(tmp_path, [{"at_s": 0.5, "until_s": 1, "fault": "mine"}], 1.5),
            *OVERTIME,
            "--results",
            str(tmp_path / "results"),
        ]
    )
    assert code == 0, capfd.readouterr()
    assert primary_file.read_text() == f"{server.path}\n"


@pytest.mark.parametrize("target", ["redis", soak("sentinel")])
def test_a_tls_mismatch_is_reported_with_its_cause(
    server: Server, target: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    for port, options, message in (
        (server.port, ["--tls"], "does not use TLS; remove --tls"),
        (server.tls_port, [], "requires TLS; pass --tls"),
    ):
        code = run_command(
            [
                "run",
                "--target",
                target,
                "--nodes",
                f"{LOOPBACK}:{port}",
                *options,
                "--results",
                str(tmp_path),
            ]
        )
        err = capfd.readouterr().err
        lines = [line for line in err.splitlines() if not PROGRESS.match(line)]
        assert (code, len(lines)) == (253, 1), err
        assert f"--nodes: {LOOPBACK}:{port} {message}" in err


def test_the_error_for_a_missing_certificate_names_the_option_to_pass(
    server: Server, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    def run_expecting_error(*options: str, code: int = 253) -> str:
        arguments = [
            "run",
            "--nodes",
            f"rediss://:{URL_ENCODED_PASSWORD}@localhost:{server.tls_port}",
        ]
        assert run_command([*arguments, *options, "--results", str(tmp_path)]) == code
        err = capfd.readouterr().err
        assert len(err.splitlines()) == 1
        return err

    assert "; pass its CA certificate with --tls-ca" in run_expecting_error()
    missing = str(tmp_path / "missing.pem")
    assert (
        run_expecting_error("--tls-ca", missing, code=254)
        == f"harness: --tls-ca {missing}: file not found\n"
    )
    with redis.Redis(port=server.port, password=PASSWORD) as client:
        client.config_set("tls-auth-clients", "yes")
        try:
            ca = client.config_get("tls-ca-cert-file")["tls-ca-cert-file"]
            assert "requires a client certificate; pass --tls-cert" in run_expecting_error(
                "--tls-ca", ca
            )
            message = run_expecting_error("--tls-ca", ca, "--tls-cert", ca, code=254)
            assert (
                message
                == f"harness: --tls-cert {ca}: expected a PEM certificate and its private key, "
                "without a passphrase; pass a separate key with --tls-key\n"
            )
        finally:
            client.config_set("tls-auth-clients", "no")


def test_a_closed_port_is_not_diagnosed_as_a_tls_problem() -> None:
    from harness.redis.client.tls import diagnose_tls

    with socket.socket() as bound:  # bound, but not listening
        bound.bind((LOOPBACK, 0))
        assert diagnose_tls(bound.getsockname(), Credentials(tls=True)) is None
        assert diagnose_tls(bound.getsockname(), Credentials()) is None


def test_servers_that_the_harness_starts_take_any_password(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    code = run_command(
        [
            "run",
            "--password",
            PASSWORD,
            "--time-limit",
            "1",
            "--seed",
            "1",
            "--nodes",
            "2",
            "--results",
            str(tmp_path),
        ]
    )
    assert code == 0, capfd.readouterr()


def test_cluster_nodes_cannot_be_addressed_by_unix_socket() -> None:
    from targets.replicated.cluster import Cluster

    with pytest.raises(UsageError, match="must be given as host:port"):
        Cluster.nodes_behind([("/run/redis.sock", 0)], Credentials())

"""All TLS clients accept and refuse the same certificates, whatever the defaults of Python are."""

import asyncio
import contextlib
import json
import shutil
import ssl
import sys
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import httpx
import pytest
import redis

from harness.environments.docker import engine
from harness.environments.kubernetes import client as kubernetes
from harness.environments.kubernetes.kubeconfig import Cluster
from harness.environments.ports import LOOPBACK, PortReservations
from harness.errors import Unreachable, UsageError
from harness.host import Address
from harness.plugins.applications.proxy import BUNDLE, CA
from harness.plugins.applications.proxy.certificates import HOSTS, create_server_context
from harness.plugins.applications.proxy.private_hosts import HOST_NAME
from harness.redis import discovery
from harness.redis.client import ConnectFailed, Credentials, RedisConnection
from harness.redis.client.tls import diagnose_tls, tls_arguments
from harness.redis.faults import restore_config
from targets.replicated.discovery import make_query_function
from tests.conftest import require_server_binary
from tests.support.daemon import redis_process
from tests.support.private_ca import PrivateCa

# The server's certificate, the CA that the client trusts, and the reason for a refusal.
CASES = [
    ("valid", "root", None),
    ("valid", "intermediate", None),
    ("valid", "unrelated", "certificate verify failed"),
    ("other_host", "root", "mismatch"),
    ("expired", "root", "expired"),
]


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> PrivateCa:
    return PrivateCa(tmp_path_factory.mktemp("ca"))


@pytest.fixture(scope="module")
def servers(
    ca: PrivateCa, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, Address]]:
    """For each server certificate, a Redis server that requires a client certificate."""
    binary, addresses = require_server_binary("redis-7.0"), {}
    with contextlib.ExitStack() as stack:
        ports = stack.enter_context(contextlib.closing(PortReservations()))
        for name in ("valid", "other_host", "expired"):
            port, key_pair = ports.take(), getattr(ca, name).key_pair
            process = redis_process(
                binary,
                tmp_path_factory.mktemp(name),
                ports.take(),
                "--tls-port",
                str(port),
                "--tls-cert-file",
                key_pair,
                "--tls-key-file",
                key_pair,
                "--tls-ca-cert-file",
                ca.root.file,
                "--replica-announce-ip",
                "announced",
            )
            stack.callback(process.stop)
            addresses[name] = LOOPBACK, port
        yield addresses


def login(ca: PrivateCa, trusted: str = "root", *, any_name: bool = False) -> Credentials:
    file = getattr(ca, trusted).file
    return Credentials(tls=True, tls_ca=file, tls_cert=ca.valid.key_pair, any_name=any_name)


def outcome(refusal: str | None) -> contextlib.AbstractContextManager[object]:
    if refusal is None:
        return contextlib.nullcontext()
    errors = ConnectFailed, Unreachable, UsageError, redis.ConnectionError, httpx.ConnectError
    return pytest.raises(errors, match=refusal)


def connect_worker(address: Address, credentials: Credentials) -> None:
    async def connect() -> None:
        connection = RedisConnection(address, credentials, 10.0)
        await connection.open()
        await connection.close()

    asyncio.run(connect())


def query_topology(address: Address, credentials: Credentials) -> None:
    assert make_query_function(address, credentials)("PING") == "PONG"


def probe_member(address: Address, credentials: Credentials) -> None:
    with discovery._create_client(address, credentials) as client:
        assert client.ping()


def query_announced_addresses(address: Address, credentials: Credentials) -> None:
    replies = discovery._query_announced_addresses(address, credentials)
    assert ["replica-announce-ip", "announced"] in replies


def restore_setting(address: Address, credentials: Credentials) -> None:
    request = {"host": address[0], "port": address[1], "ssl": True, "setting": "hz", "value": "10"}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "argv", ["", json.dumps(request | tls_arguments(credentials))])
        patch.setattr("redis.retry.sleep", lambda _: None)  # redis-py retries with a backoff
        restore_config.main()


@pytest.mark.real
@pytest.mark.parametrize(("server", "trusted", "refusal"), CASES)
@pytest.mark.parametrize(
    "client",
    [connect_worker, query_topology, probe_member, query_announced_addresses, restore_setting],
)
def test_redis_clients(
    ca: PrivateCa,
    servers: dict[str, Address],
    client: Callable[[Address, Credentials], None],
    server: str,
    trusted: str,
    refusal: str | None,
) -> None:
    with outcome(refusal):
        client(servers[server], login(ca, trusted))


@pytest.mark.real
def test_skipping_the_host_name_still_verifies_the_chain(
    ca: PrivateCa, servers: dict[str, Address]
) -> None:
    connect_worker(servers["other_host"], login(ca, any_name=True))
    with outcome("certificate verify failed"):
        connect_worker(servers["other_host"], login(ca, "unrelated", any_name=True))


@pytest.mark.real
def test_the_given_ca_replaces_those_of_the_system(
    ca: PrivateCa, servers: dict[str, Address], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", ca.root.file)
    connect_worker(servers["valid"], Credentials(tls=True, tls_cert=ca.valid.key_pair))
    with outcome("certificate verify failed"):
        connect_worker(servers["valid"], login(ca, "unrelated"))


@pytest.mark.real
@pytest.mark.parametrize(
    ("server", "trusted", "client", "advice"),
    [
        ("valid", "unrelated", "valid", "unrelated.pem contains the CA that issued it"),
        ("other_host", "root", "valid", "address that the certificate lists"),
        ("expired", "root", "valid", "renew the certificate"),
        ("valid", "root", "unrelated", "unrelated.pair (unknown ca)"),
        ("valid", "root", "expired", "old.pair (certificate expired)"),
    ],
)
def test_a_diagnosis_advises_no_option_that_was_passed(
    ca: PrivateCa, servers: dict[str, Address], server: str, trusted: str, client: str, advice: str
) -> None:
    credentials = Credentials(
        tls=True, tls_ca=getattr(ca, trusted).file, tls_cert=getattr(ca, client).key_pair
    )
    message = diagnose_tls(servers[server], credentials)
    assert message is not None
    assert advice in message
    assert "--tls" not in message


class VersionHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = b'{"ApiVersion": "1.41"}'
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def https_server(context: ssl.SSLContext) -> Iterator[int]:
    with HTTPServer((LOOPBACK, 0), VersionHandler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


def mutual_tls_context(ca: PrivateCa, certificate: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(getattr(ca, certificate).key_pair)
    context.load_verify_locations(ca.root.file)
    context.verify_mode = ssl.CERT_REQUIRED
    return context


@pytest.mark.slow
@pytest.mark.parametrize(("server", "trusted", "refusal"), CASES)
@pytest.mark.parametrize("source", ["kubeconfig", "system"])
def test_the_kubernetes_client(
    ca: PrivateCa,
    source: str,
    server: str,
    trusted: str,
    refusal: str | None,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    file = Path(getattr(ca, trusted).file)
    with https_server(mutual_tls_context(ca, server)) as port:
        cluster = Cluster(server=f"https://{LOOPBACK}:{port}")
        if source == "system":
            monkeypatch.setenv("SSL_CERT_FILE", str(file))
        else:
            cluster.certificate_authority_data = file.read_bytes()
        context = kubernetes._tls_context(cluster, Path(ca.valid.key_pair).read_bytes())
        with outcome(refusal):
            httpx.get(cluster.server, verify=context, trust_env=False).raise_for_status()


def test_an_unreadable_kubernetes_ca_does_not_select_those_of_the_system() -> None:
    cluster = Cluster(server=f"https://{LOOPBACK}", certificate_authority_data=b"\xff")
    with pytest.raises(UsageError, match="not a PEM certificate"):
        kubernetes._tls_context(cluster, b"")


@pytest.mark.slow
@pytest.mark.parametrize(("server", "trusted", "refusal"), CASES)
def test_the_docker_client(
    ca: PrivateCa,
    server: str,
    trusted: str,
    refusal: str | None,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    shutil.copy(getattr(ca, trusted).file, tmp_path / "ca.pem")
    shutil.copy(ca.valid.key_pair, tmp_path / "cert.pem")
    shutil.copy(ca.valid.key_pair, tmp_path / "key.pem")
    monkeypatch.setenv("DOCKER_CERT_PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    for variable in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):  # requests prefers these to ca.pem
        monkeypatch.delenv(variable, raising=False)
    with https_server(mutual_tls_context(ca, server)) as port:
        monkeypatch.setenv("DOCKER_HOST", f"tcp://{LOOPBACK}:{port}")
        with outcome(refusal and "cannot connect to Docker") as raised:
            engine.connect().close()
    if refusal:
        assert refusal in str(raised.value.__cause__)


@pytest.mark.slow
@pytest.mark.parametrize("file", [CA, BUNDLE])
def test_a_strict_application_accepts_the_certificate_of_the_proxy(
    file: str, tmp_path: Path
) -> None:
    with https_server(create_server_context(tmp_path)) as port:
        context = ssl.create_default_context(cafile=tmp_path / file)
        assert context.verify_flags & ssl.VERIFY_X509_STRICT
        with httpx.Client(verify=context, trust_env=False) as client:
            for host in ("localhost", HOST_NAME, *HOSTS):
                url = f"https://{LOOPBACK}:{port}"
                client.get(url, extensions={"sni_hostname": host}).raise_for_status()

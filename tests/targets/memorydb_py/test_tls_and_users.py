"""Tests a manually started node with a TLS certificate and an ACL file."""

import contextlib
import subprocess
import time

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.redis.bench import servers
from tests.support.memorydb.command_line import usage_error_of

USERS = (
    "\ufeffuser default off\r\n\r\n# the shop\r\nuser shop on >pw ~order:* +@all -@dangerous\r\n"
)


@pytest.fixture
def files(tmp_path):
    """Create a self-signed certificate, its key and an ACL file, and return their paths."""
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-subj",
            "/CN=n1",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-keyout",
            "key",
            "-out",
            "cert",
        ],
        cwd=tmp_path,
        check=True,
        capture_output=True,
    )
    (tmp_path / "users").write_text(USERS, encoding="utf-8")
    return {name: str(tmp_path / name) for name in ("cert", "key", "users")}


@pytest.mark.real
def test_clients_need_both_a_certificate_and_a_login(files, tmp_path):
    with servers.running([servers.REFERENCE], tmp_path) as (server,):
        with server.processes.pop() as first:
            first.kill()
        more = [
            "--tls-cert",
            files["cert"],
            "--tls-key",
            files["key"],
            "--tls-ca",
            files["cert"],
            "--acl-file",
            files["users"],
            "--option",
            "lease-ms=600",
            "--option",
            "backoff-ms=1000",
        ]
        server.processes.append(server.run("n1", [*server.commands["n1"], *more]))
        plain = {"host": "127.0.0.1", "port": server.port, "retry": Retry(NoBackoff(), 0)}
        tls = {**plain, "ssl": True, "ssl_ca_certs": files["cert"]}
        with_certificate = {**tls, "ssl_certfile": files["cert"], "ssl_keyfile": files["key"]}
        login = {"username": "shop", "password": "pw"}
        with redis.Redis(**with_certificate, **login) as shop:
            while True:
                server.check()
                with contextlib.suppress(redis.RedisError):
                    shop.set("order:1", "x" * 1_000_000)
                    break
                time.sleep(0.1)
            assert len(shop.get("order:1")) == 1_000_000
            with pytest.raises(redis.exceptions.NoPermissionError):
                shop.get("other")
        for refused in ({**plain, **login}, {**tls, **login}, with_certificate):
            with pytest.raises(redis.ConnectionError), redis.Redis(**refused) as client:
                client.get("order:1")


@pytest.mark.real
@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ("--tls-key {key}", "and require --tls-cert"),
        ("--tls-cert {cert}", "certificates and the private key"),
        ("--tls-cert {users} --tls-key {key}", "expected PEM"),
        ("--tls-cert {cert} --tls-key none", "none: No such file"),
        ("--acl-file {cert}", "cert: line 1: expected a line of the form `user NAME RULE ...`"),
        ("--acl-file /dev/null --listen 0.0.0.0:7001", "--password-file is required"),
    ],
)
def test_wrong_files_are_refused_in_one_line(given, reason, files, capsys):
    argv = ["node", "--name", "n1", "--listen", "127.0.0.1:7001", *given.format(**files).split()]
    assert reason in usage_error_of(capsys, *argv)

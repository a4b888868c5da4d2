"""Building a `Spec` from keyword arguments that are named like the command-line options."""

from pathlib import Path
from typing import Any

import pytest
import redis

from harness.errors import LoginRefused, UsageError
from harness.inputs.deployment_options import Place
from harness.plugins.applications.background.database import Database
from harness.plugins.applications.background.options import spec_from_options
from harness.redis.binaries import find_server
from harness.spec import Spec


@pytest.mark.parametrize(
    ("options", "spec"),
    [
        ({}, Spec()),
        (
            {"time_limit": "2m", "interval": "500ms", "timeout": 1},
            Spec(time_limit_s=120, interval_s=0.5, timeout_s=1),
        ),
        ({"time_limit_s": 3, "max_p99": "50ms"}, Spec(time_limit_s=3, max_p99_s=0.05)),
        ({"nodes": 4, "concurrency": "2n", "rate": "1k"}, Spec(nodes=4, concurrency=8, rate=1000)),
        ({"nodes": "db1,db2:7000"}, Spec(addresses="db1:6379,db2:7000", environment="external")),
        ({"nodes": ["db1", "db2"]}, Spec(addresses="db1 db2")),
        ({"addresses": "db1", "environment": "external"}, Spec(addresses="db1")),
        ({"target": "sentinel", "nodes": "db1"}, Spec(target="sentinel", addresses="db1:26379")),
        ({"option": {"a": "1"}}, Spec(options={"a": "1"})),
        ({"option": ["a=1", "b=2"]}, Spec(options={"a": "1", "b": "2"})),
        ({"command": "mydb {port}", "port": 7000}, Spec(program="mydb {port}", first_port=7000)),
        ({"hosts": "a, b", "upload": True}, Spec(place=Place(hosts="a,b", upload=True))),
        ({"compose_project": "shop"}, Spec(place=Place(compose_project="shop"))),
    ],
)
def test_arguments_have_the_names_of_options_or_fields(options: dict[str, Any], spec: Spec) -> None:
    assert spec_from_options(options) == (spec, None)


def test_password_is_returned_separately_from_the_spec() -> None:
    spec, password = spec_from_options({"nodes": "rediss://zoë:日本@db1"})
    assert (spec.username, spec.tls, password) == ("zoë", True, "日本")
    assert spec_from_options({"nodes": "db1", "user": "ann", "password": "word"})[1] == "word"


@pytest.mark.parametrize(
    ("options", "expected_error"),
    [
        ({"time_limt": 3}, "unknown argument time_limt (did you mean 'time_limit'?)"),
        ({"time_limit": "soon"}, "time_limit soon: expected a duration"),
        ({"time_limit": 1, "time_limit_s": 2}, "time_limit_s is set twice"),
        ({"nodes": "db1:x"}, "nodes: 'db1:x' is not a valid address"),
        ({"nodes": "db1", "addresses": "db2"}, "pass only one of them"),
        ({"options": {"a": []}}, "a must be a string, a number, true or false"),
    ],
)
def test_wrong_arguments_are_refused(options: dict[str, Any], expected_error: str) -> None:
    with pytest.raises(UsageError) as refused:
        spec_from_options(options)
    assert expected_error in str(refused.value)


@pytest.mark.real
def test_database_requires_the_configured_password(tmp_path: Path) -> None:
    spec, password = spec_from_options({"nodes": 1, "password": "日本"})
    with Database(spec, tmp_path / "run", password=password) as database:
        host, port = database.address("n1")
        with redis.Redis(host, port, password="日本") as client:
            assert client.ping()
        with redis.Redis(host, port) as client, pytest.raises(redis.AuthenticationError):
            client.ping()
    program = f"{find_server('redis')} --port {{port}} --requirepass word"
    spec, _ = spec_from_options({"nodes": 1, "command": program})
    with (
        pytest.raises(LoginRefused, match="set the password with"),
        Database(spec, tmp_path / "second"),
    ):
        pass

"""Tests authentication and request validation in the HTTP API of a test database."""

from typing import Any

import pytest
from starlette.testclient import TestClient

from harness.errors import EnvironmentFailed, UsageError
from harness.plugins.applications.background.controller import ActiveFault
from harness.plugins.applications.background.http_api import MAX_BODY_BYTES, application

TOKEN = "secret"


class FakeDatabase:
    """A fake database that records its requests."""

    def __init__(self) -> None:
        self.asked: list[Any] = []

    async def inject(self, text: str, given: Any, for_s: float | None) -> ActiveFault:
        if text == "refused":
            raise UsageError("not possible now")
        if text == "broken":
            raise EnvironmentFailed("the proxy ended")
        self.asked.append((text, given, for_s))
        return ActiveFault(number=1, fault=text, did={}, for_s=for_s)

    async def heal(self, number: int | None = None) -> list[Any]:
        self.asked.append(("heal", number))
        return []


@pytest.fixture
def database() -> FakeDatabase:
    return FakeDatabase()


@pytest.fixture
def client(database: Any) -> TestClient:
    app = application(database, TOKEN, lambda: database.asked.append("end"))
    headers = {"Authorization": f"Bearer {TOKEN}"}
    return TestClient(app, base_url="http://127.0.0.1", headers=headers)


def test_faults_can_be_requested(client: TestClient, database: FakeDatabase) -> None:
    body = {"fault": "slow n1", "delay_ms": 5, "for": "500ms"}
    assert client.post("/faults", json=body).json()["for_s"] == 0.5
    assert client.delete("/faults").json() == []
    client.delete("/faults/3")
    client.delete("/")
    expected = [("slow n1", {"delay_ms": 5}, 0.5), ("heal", None), ("heal", 3), "end"]
    assert database.asked == expected


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Authorization": ""}, 401),
        ({"Authorization": "Bearer secreT"}, 401),
        ({"Authorization": "Bearer s\u00e9cret".encode("latin-1")}, 401),
        ({"Origin": "http://127.0.0.1"}, 403),
        ({"Host": "evil.example"}, 400),
    ],
)
def test_unauthorized_requests_are_refused(
    client: TestClient, database: FakeDatabase, headers: Any, status: int
) -> None:
    for method, path in (
        ("GET", "/"),
        ("GET", "/routing"),
        ("POST", "/faults"),
        ("DELETE", "/faults"),
        ("DELETE", "/"),
    ):
        assert client.request(method, path, headers=headers).status_code == status
    assert database.asked == []


@pytest.mark.parametrize(
    ("body", "status", "why"),
    [
        (b"", 400, "not a JSON object"),
        (b"[1]", 400, "not a JSON object"),
        (b'{"fault": "\xff"}', 400, "not a JSON object"),
        (b"{}", 400, "must name a fault"),
        (b'{"fault": 3}', 400, "must name a fault"),
        (b'{"fault": "kill", "for": true}', 400, "must be a duration"),
        (b'{"fault": "kill", "for": "soon"}', 400, "expected a duration"),
        (b'{"fault": "kill", "for": -1}', 400, "must be a positive duration"),
        (b'{"fault": "' + b"a" * MAX_BODY_BYTES + b'"}', 400, "larger than the limit"),
        (b'{"fault": "refused"}', 400, "not possible now"),
        (b'{"fault": "broken"}', 503, "the proxy ended"),
    ],
)
def test_bad_requests_get_an_error_response(
    client: TestClient, database: FakeDatabase, body: bytes, status: int, why: str
) -> None:
    response = client.post("/faults", content=body)
    assert response.status_code == status
    assert why in response.json()["error"]
    assert database.asked == []

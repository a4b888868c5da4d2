"""A programming error in a client makes a run unknown; an error of the database does not."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from harness import Client, Op
from harness.checkers.verdict import UNKNOWN
from harness.inputs.known_secrets import learn
from harness.running.execution.client_bugs import LOG, ClientBugs
from tests import test_plain_clients as plain
from tests.running.execution.workers import READ, WRITE, make_worker, perform

LIBRARY = "def send(connection): connection.write()\ndef typo(): missing\nclass Miss(KeyError): ..."
BUGS = [
    "op.completd('ok')",
    "missing",
    "1 + None",
    "{}['value']",
    "[][0]",
    "assert op is None",
    "int(b'gone')",
    "json.loads('gone')",
    "json.loads(None)",
    "b'\\xff'.decode()",
    "1 / 0",
    "import no_such_module",
    "next(iter([]))",
    "library['typo']()",
    "library['send']()",
]
DATABASE_ERRORS = [
    "raise ConnectionResetError",
    "raise RuntimeError('no leader')",
    "raise ValueError('mismatch')",
    "raise library['Miss']",
    "library['send'](None)",
    "self.reader = asyncio.StreamReader(); self.reader.feed_eof(); int(await self.reader.read())",
]


def client_class(statement: str, method: str = "invoke", **members: Any) -> type[Client]:
    async def invoke(self: Client, op: Op) -> Op:
        return op.completed("ok")

    library: dict[str, Any] = {"__name__": "library"}
    exec(compile(LIBRARY, "/site-packages/library.py", "exec"), library)
    scope: dict[str, Any] = {"asyncio": asyncio, "json": json, "library": library}
    exec(compile(f"async def run(self, op=0): {statement}", "/mine.py", "exec"), scope)
    return type("Mine", (Client,), {"invoke": invoke, method: scope["run"], **members})


def outcomes(kind: type[Client]) -> tuple[list[str], str]:
    """Return the outcomes of a read and a write, and the tracebacks that were shown."""
    shown: list[str] = []
    bugs, types = ClientBugs(shown.append), []
    for call in (READ, WRITE):
        try:
            types.append(perform(make_worker(kind, bugs=bugs), call)[0].type)
        except Exception:
            types.append("crash")
    return types, "".join(shown)


@pytest.mark.parametrize("statement", BUGS + DATABASE_ERRORS)
@pytest.mark.parametrize("method", ["open", "invoke", "close"])
def test_only_a_programming_error_is_reported_and_only_once(statement: str, method: str) -> None:
    types, shown = outcomes(client_class(statement, method))
    invoked = ["crash", "crash"] if statement in BUGS else ["fail", "info"]
    assert types == {"open": ["fail", "fail"], "invoke": invoked, "close": ["ok", "ok"]}[method]
    assert shown.count('File "/mine.py"') == (statement in BUGS)


def test_a_client_may_declare_a_built_in_error_but_not_every_error() -> None:
    declared = client_class("{}[0]", is_definite=lambda self, e: isinstance(e, KeyError))
    assert outcomes(declared) == (["fail", "fail"], "")
    assert outcomes(client_class("{}[0]", is_definite=lambda self, e: True))[0] == ["crash"] * 2


def test_close_may_miss_the_attributes_of_a_failed_open() -> None:
    kind = client_class("raise OSError", "open", close=lambda self: self.writer.close())
    assert outcomes(kind) == (["fail", "fail"], "")


def test_a_traceback_has_no_secret() -> None:
    learn(["Zq8-x7Lp2mK"])
    shown = outcomes(client_class("{}['Zq8-x7Lp2mK']"))[1]
    assert "KeyError" in shown
    assert "Zq8" not in shown


@pytest.mark.system
@pytest.mark.parametrize("target", ["Store", "ForgetfulStore"])
def test_the_run_is_unknown_unless_it_has_a_violation(
    target: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(plain.Registers, "read", lambda self, key, _: read_or_fail(key))
    calls = iter(range(10**6))

    def read_or_fail(key: int) -> Any:
        number = next(calls)
        return {}[number] if number in (3, 5) else plain.DATA.get(key)

    results = plain.verdict_from_files(plain.make_spec(target), tmp_path)
    assert results.valid == (UNKNOWN if target == "Store" else False), results.why
    assert target != "Store" or results.why.count("KeyError: 3") == 1
    (log,) = tmp_path.rglob(LOG)
    assert log.read_text().count("Traceback") == 1


@pytest.mark.system
def test_a_programming_error_is_no_outage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plain.Registers, "write", lambda self, key, value: self.typo)
    monkeypatch.setattr(plain.Registers, "cas", lambda self, key, value: self.typo)
    results = plain.verdict_from_files(plain.make_spec(max_unavailable_s=0.3), tmp_path)
    assert results.valid == UNKNOWN, results.why

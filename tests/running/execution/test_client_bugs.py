"""A programming error in a client makes a run unknown; an error of the database does not."""

import asyncio
import json
from typing import Any

import pytest

from harness import Client, Op
from harness.inputs.known_secrets import learn
from harness.running.execution.client_bugs import ClientBugs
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

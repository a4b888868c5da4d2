"""Public recorded histories with known verdicts, read from HARNESS_PUBLIC_HISTORIES."""

import json
from pathlib import Path

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.linearizability.checker import check
from harness.formats import FORMATS
from harness.models.bank import Bank
from harness.models.base import Model
from harness.models.counter import Counter
from harness.models.mutex import Mutex
from harness.models.register import CasRegister
from harness.models.set import Set
from harness.models.text import Text
from harness.models.transactions import Transactions
from tests.conftest import NO_PUBLIC_HISTORIES, SHARED_HISTORIES

MANIFEST = SHARED_HISTORIES / "manifest.json"
# Maps the format names in the histories' manifest.json to the harness's names in `FORMATS`.
FORMAT_NAMES = {
    "edn-jepsen": "edn",
    "edn-jepsen (no :process/:f)": "edn",
    "json": "json",
    "jepsen-log-text": "jepsen-log",
    "edn-per-line :key field": "kv",
}
# This history reads a value that was never written, so it is invalid here. The manifest lists it as
# valid, because Elle infers no order from such a read.
GARBAGE_READ_HISTORY = "elle-cli/histories/elle/rw-register.json"
# No operation succeeded in these histories, so their verdict is unknown.
WITHOUT_SUCCESS = ("mongodb-v0-ack-rollback-9", "mongodb-v0-ack-rollback-10")


class RegisterWithInitialValue(CasRegister):
    def __init__(self, state: object) -> None:
        self._first = state

    def init(self) -> object:
        return self._first


def model_for_case(case: dict) -> Model | None:
    name = case["model"]
    if name.startswith("cas-register"):
        first = case.get("init")
        return RegisterWithInitialValue(None if first in (None, "None") else int(first))
    if name.startswith("kv "):
        return Text()
    if name in ("list-append", "rw-register", "long-fork"):
        return Transactions()
    models = {"mutex": Mutex(), "counter": Counter(), "bank": Bank(), "set-full": Set()}
    return models.get(name)


def load_supported_cases() -> list[dict]:
    if not MANIFEST.exists():
        return []
    return [
        e
        for e in json.loads(MANIFEST.read_text())
        if e["format"] in FORMAT_NAMES and model_for_case(e) and e["expected_valid"] is not None
    ]


@pytest.mark.skipif(not MANIFEST.exists(), reason=NO_PUBLIC_HISTORIES)
def test_manifest_has_valid_and_invalid_histories() -> None:
    assert {c["expected_valid"] for c in load_supported_cases()} == {True, False}
    assert len(load_supported_cases()) > 100


@pytest.mark.slow
@pytest.mark.skipif(not MANIFEST.exists(), reason=NO_PUBLIC_HISTORIES)
@pytest.mark.parametrize("case", load_supported_cases(), ids=lambda c: Path(c["path"]).name)
def test_public_history_gets_its_known_verdict(case: dict) -> None:
    path = SHARED_HISTORIES / case["path"]
    model = model_for_case(case)
    assert model is not None
    name = FORMAT_NAMES[case["format"]]
    history, warnings = FORMATS[name].read(path, False, False)
    assert not warnings
    verdict = check(history, model, independent=FORMATS[name].keyed)
    expected = False if case["path"] == GARBAGE_READ_HISTORY else case["expected_valid"]
    expected = "unknown" if path.stem in WITHOUT_SUCCESS else expected
    assert verdict.valid == expected, verdict.why


@pytest.mark.slow
@pytest.mark.skipif(not MANIFEST.exists(), reason=NO_PUBLIC_HISTORIES)
def test_no_doubt_changes_the_verdict_of_a_public_register_history() -> None:
    cases = [c for c in load_supported_cases() if c["model"].startswith(("cas-reg", "rw-reg"))]
    for case in cases:
        path = SHARED_HISTORIES / case["path"]
        is_garbage = case["path"] == GARBAGE_READ_HISTORY
        expected = "unknown" if path.stem in WITHOUT_SUCCESS else case["expected_valid"]
        for initial in {None, None if case.get("init") in (None, "None") else int(case["init"])}:
            model = "serializable" if is_garbage else "cas-register"
            verdict = check_file(path, HistoryFileOptions(model=model, initial=initial)).verdict
            assert verdict.valid == (False if is_garbage else expected), (path, verdict.why)

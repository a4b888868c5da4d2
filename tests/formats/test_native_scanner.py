"""Tests that the C++ and Python parsers of history files produce the same histories."""

import json
import random
import time
from collections import Counter
from pathlib import Path

import msgspec
import pytest

from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.checker import Levels
from harness.errors import HistoryError, UsageError
from harness.formats import format_of
from harness.formats.lazy_history import Dialect, LazyHistory, scan
from harness.history import History, Op, encode
from harness.history.columns import columns_of
from tests.checkers.isolation import stores
from tests.conftest import NO_PUBLIC_HISTORIES, SHARED_HISTORIES
from tests.support.exploration import seeds

FILES = [
    path
    for path in sorted(SHARED_HISTORIES.rglob("*"))
    if path.is_file() and path.suffix in (".edn", ".json", ".jsonl", ".txt")
]


def read_and_scan(path: Path, *, drops_nil: bool) -> tuple[History, LazyHistory] | None:
    """Parse a file with both the Python and the C++ parser; None if either cannot read it."""
    try:
        form = format_of(path, None)
        if form.dialect is None:
            return None
        scanned = scan(path, form.dialect, drops_nil=drops_nil, keyed=False)
        return None if scanned is None else (form.read(path, not drops_nil, False)[0], scanned)
    except HistoryError, UsageError:
        return None


@pytest.mark.slow
@pytest.mark.skipif(not FILES, reason=NO_PUBLIC_HISTORIES)
def test_scanner_matches_the_python_reader_on_public_histories() -> None:
    count = 0
    for path in FILES:
        for drops_nil in (False, True):
            found = read_and_scan(path, drops_nil=drops_nil)
            if found is None:
                continue
            history, scanned = found
            count += 1
            for read_pair, scanned_pair in zip(history.pairs(), scanned, strict=True):
                assert read_pair == scanned_pair, path
    assert count > 50


def column_rows(columns) -> list[tuple]:
    return [
        (call, ret, columns.names[f], columns.value(i))
        for i, (call, ret, f) in enumerate(zip(columns.call, columns.ret, columns.f, strict=True))
    ]


@pytest.mark.parametrize(
    "text",
    [
        f'{{"index":0,"time":5,"type":"invoke","process":0,"f":"write","value":{value}}}\n'
        f'{{"index":4,"time":9,"type":"ok","process":0,"f":"write","value":{value}}}\n'
        '{"index":7,"time":9,"type":"invoke","process":"a","f":"read"}\n'
        for value in ("1", "-7", "true", '"é\\n"', "[1, 2]", "[1,[2]]", "[[]]", '["a",null,3]')
    ],
)
def test_scanned_columns_match_the_columns_built_in_python(tmp_path: Path, text: str) -> None:
    path = tmp_path / "a.jsonl"
    path.write_text(text)
    found = read_and_scan(path, drops_nil=False)
    assert found is not None
    history, scanned = found
    assert column_rows(scanned.columns(keyed=False, primary=False)) == column_rows(
        columns_of(history.pairs())
    )


@pytest.mark.parametrize(
    "value",
    [
        "1.",
        "01",
        "[1",
        "\\u0041",
        '"\\ud800"',
        '"\x01"',
        '{"a":1}]',
        "nul",
        "1e400",
        "",
        "1}{",
        "-",
    ],
)
def test_scanner_declines_unusual_values(tmp_path: Path, value: str) -> None:
    path = tmp_path / "a.jsonl"
    head = '{"index":0,"time":0,"type":"invoke","process":0,"f":"write","value":'
    path.write_text(f"{head}{value}}}\n")
    dialect = format_of(path, "jsonl").dialect
    assert dialect is not None
    assert scan(path, dialect, drops_nil=False, keyed=False) is None


UNUSUAL_VALUES = {1: "a,1", 2: 'é"\n', 3: True, 4: [], 5: [1, [2]], 6: "", 7: -7, 8: "8]"}


@pytest.mark.slow
@pytest.mark.parametrize("separators", [(",", ":"), (", ", ": "), (" , ", " :")])
def test_scanned_transactions_get_the_same_verdicts_as_parsed_transactions(
    tmp_path: Path, separators: tuple[str, str]
) -> None:
    """The C++ parser preserves verdicts for unusual values and any JSON spacing."""
    path = tmp_path / "a.jsonl"
    found = Counter[bool]()
    for seed in seeds(100):
        history = [with_unusual_values(op) for op in stores.generate(random.Random(seed))]
        lines = (msgspec.to_builtins(op) for op in history)
        path.write_text(
            "".join(
                json.dumps(line, separators=separators, ensure_ascii=False) + "\n" for line in lines
            )
        )
        scanned = scan(path, Dialect(own=True), drops_nil=False, keyed=False)
        assert scanned is not None
        core = scanned.transactions(grouped=False, timed=True, initial=None)
        checkers = Levels(scanned, core=core), Levels(History(history).pairs())
        for level in LEVELS:
            scanned_verdict, parsed_verdict = (checker.holds(level) for checker in checkers)
            assert scanned_verdict == parsed_verdict, (seed, level)
            found[scanned_verdict is True] += 1
    assert min(found.values()) > 25


def with_unusual_values(op: Op) -> Op:
    """Return a copy of the transaction with small integers replaced from `UNUSUAL_VALUES`."""

    def replaced(value: object) -> object:
        if isinstance(value, list):
            return [UNUSUAL_VALUES.get(each, each) for each in value]
        return UNUSUAL_VALUES.get(value, value) if isinstance(value, int) else value

    return op.completed(op.type, value=[[f, key, replaced(value)] for f, key, value in op.value])


def test_long_transaction_is_parsed_in_linear_time(
    tmp_path: Path,
) -> None:
    """Scanning the whole transaction for each of its reads would take 100 times as long."""
    steps = [["append", "y", 0]]
    for i in range(50_000):
        steps += [["append", "x", i], ["r", "y", [0]]]
    events = [Op(i, i, kind, 0, "txn", steps) for i, kind in enumerate(("invoke", "ok"))]
    path = tmp_path / "a.jsonl"
    path.write_bytes(b"".join(encode(event) + b"\n" for event in events))
    scanned = scan(path, Dialect(own=True), drops_nil=False, keyed=False)
    assert scanned is not None
    for read in (
        lambda: scanned.transactions(grouped=False, timed=True, initial=None),
        lambda: Levels(History(events).pairs()),
    ):
        began = time.process_time()
        assert read() is not None
        assert time.process_time() - began < 2

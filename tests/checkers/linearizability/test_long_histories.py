"""Explaining a violation in a long history decodes only a few of its operations."""

import json
import random
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.linearizability import key_entries, shrink
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_entries import ColumnEntries, KeyEntries
from harness.cli import run_command
from harness.formats import edn
from harness.formats.lazy_history import LazyEventHistory
from harness.history import Op, Pair
from harness.history.columns import OPEN, columns_of, freeze, rows_by_key
from harness.models.register import CasRegister

Step = tuple[str, Any, str]  # name, value, outcome

ROUNDS = 4_000  # of three operations; the violation is beyond the prefix that is checked again
MAX_DECODED = 300
MISSED: list[Step] = [("write", -1, "ok"), ("write", -2, "ok"), ("read", -1, "ok")]


def rounds(values: Iterable[int]) -> Iterator[Step]:
    for value in values:
        yield "write", value, "ok"
        yield "cas", [-9, value], "fail"
        yield "read", value, "ok"


def write_steps(path: Path, steps: Iterable[Step], *, keyed: bool) -> None:
    """Write operations that do not overlap. A keyed history has a second, valid key."""
    events = []
    for f, value, outcome in steps:
        for type in ("invoke", outcome):
            shown = None if (f, type) == ("read", "invoke") else value
            events.append({"type": type, "f": f, "value": ["x", shown] if keyed else shown})
    if keyed:
        events += [{"type": type, "f": "write", "value": ["y", -2]} for type in ("invoke", "ok")]
    lines = (json.dumps({"index": i, "time": i, "process": 0, **e}) for i, e in enumerate(events))
    path.write_text("\n".join(lines) + "\n")


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the entries and the pairs that are built."""
    counts = Counter[str]()

    def count_calls(owner: object, name: str) -> None:
        original = getattr(owner, name)

        def counted(*args: Any) -> Any:
            counts[name] += 1
            return original(*args)

        monkeypatch.setattr(owner, name, counted)

    count_calls(key_entries, "entry_of")
    count_calls(LazyEventHistory, "pair")
    return counts


def violation_in(path: Path, *, keyed: bool) -> dict[str, Any]:
    verdict = check_file(path, HistoryFileOptions(model="cas-register", independent=keyed)).verdict
    assert verdict.valid is False
    witness: dict[str, Any] = verdict.evidence["witnesses"][0]
    assert witness["minimal"]
    return witness["violation"]  # type: ignore[no-any-return]


LATER = [*rounds(range(ROUNDS, ROUNDS + 500))]
CASES: dict[str, tuple[list[Step], str]] = {
    "stale": ([*MISSED, *LATER[1::3], ("read", -2, "ok"), *LATER], "stale-read"),
    "never read again": ([*MISSED, *LATER], "stale-read"),
    "only writes follow": ([*MISSED, *LATER[::3]], "stale-read"),
    "nil": ([("write", -1, "ok"), ("read", None, "ok"), *LATER], "stale-read"),
    "first value": ([("read", 0, "ok"), *LATER], "stale-read"),
    "lost": ([*MISSED, *[("read", -1, "ok")] * 1000], "lost-write"),
    "never written": ([("read", -2, "ok"), *LATER], "value-never-written"),
    "failed write": ([("write", -2, "fail"), ("read", -2, "ok"), *LATER], "aborted-read"),
    "failed swap": ([("cas", [0, -2], "fail"), ("read", -2, "ok"), *LATER], "aborted-read"),
    "future": ([("read", -2, "ok"), *LATER, ("write", -2, "ok")], "read-before-write"),
}


@pytest.mark.parametrize("keyed", [False, True])
@pytest.mark.parametrize("case", CASES)
@pytest.mark.slow
def test_a_violation_decodes_few_operations(
    case: str, keyed: bool, tmp_path: Path, decoded: Counter[str]
) -> None:
    steps, expected = CASES[case]
    write_steps(tmp_path / "h.jsonl", [*rounds(range(ROUNDS)), *steps], keyed=keyed)
    assert violation_in(tmp_path / "h.jsonl", keyed=keyed)["id"] == expected
    assert 0 < decoded["entry_of"] < MAX_DECODED
    assert 0 < decoded["pair"] < MAX_DECODED


@pytest.mark.parametrize("value", [-1, None])
def test_a_read_long_after_the_search_was_refuted_is_found_without_the_operations_in_between(
    value: int | None, tmp_path: Path, decoded: Counter[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shrink, "MIN_OPS_FOR_STRANDED_READ", 5_000)
    repeated = [*rounds(i % 5 for i in range(ROUNDS // 2))]
    steps = [*repeated, ("write", -1, "ok"), *repeated, ("read", value, "ok"), *repeated]
    write_steps(tmp_path / "h.jsonl", steps, keyed=False)
    assert violation_in(tmp_path / "h.jsonl", keyed=False)["id"] == "stale-read"
    assert decoded["entry_of"] < len(repeated)


def test_ordinary_jepsen_histories_are_checked_without_decoding_them(
    tmp_path: Path, decoded: Counter[str], capsys: pytest.CaptureFixture[str]
) -> None:
    steps = [("read", None, "ok"), *rounds(range(600))]
    events = (
        f"{{:type :{type}, :process 0, :f :{f}, :value {edn.write(value)}}}\n"
        for f, value, outcome in steps
        for type in ("invoke", outcome)
    )
    text = "".join(events)
    for name in ("a.edn", "b.edn"):
        (tmp_path / name).write_text(text)
    assert run_command(["check", "--model", "cas-register", str(tmp_path)]) == 0
    assert capsys.readouterr().out.count(" 1801") == 2  # the read of nil was checked too
    assert 0 < decoded["pair"] < MAX_DECODED


def linearizable_entries(rng: random.Random) -> list[Entry]:
    """Return overlapping operations that take effect in the order in which they are generated."""
    state, entries = None, []
    for i in range(rng.choice([10, 60])):
        f, new = rng.choice(["read", "read", "write", "cas"]), rng.randrange(i + 3)
        value = {"read": state, "write": new, "cas": (state, new)}[f]
        state = state if f == "read" else new
        known = f == "read" or rng.random() < 0.9
        call, ret = (
            (i + 5 - rng.randrange(4)) * 1000 + i,
            (i + 5 + rng.randrange(4)) * 1000 + 500 + i,
        )
        entries.append(Entry(f, value, known, call, ret if known else OPEN))
    return sorted(entries, key=lambda e: e.call)


def test_a_stranded_read_never_refutes_a_linearizable_history() -> None:
    for seed in range(40):
        entries = KeyEntries(linearizable_entries(random.Random(seed)))
        for end in [e.ret for e in entries if e.ret != OPEN][::3]:
            stop = sum(e.call < end for e in entries)
            shrinker = shrink._Shrinker([], CasRegister(), 1_000_000)
            assert not shrinker.try_stranded_read(entries, stop, end), (seed, end)


VALUES: list[Any] = [None, 0, 1, "a", [], [1], [0, None], [1, 2, "a"], [[1, 2], 3], {"a": 2}]


@pytest.mark.parametrize("keys", [1, 3])
@pytest.mark.parametrize("seed", range(10))
def test_queries_of_columns_agree_with_queries_of_entries(seed: int, keys: int) -> None:
    rng, pairs = random.Random(seed), []
    values = rng.sample(VALUES, 5)
    for i in range(40):
        f, value = rng.choice(["read", "write"]), [rng.randrange(keys), rng.choice(values)]
        done = Op(10 * (i + rng.randrange(5)) + 5, 0, rng.choice(["ok", "info"]), i, f, value)
        pairs.append(Pair(Op(10 * i, 0, "invoke", i, f, value), done))
    columns = columns_of(pairs, independent=True)
    for rows in rows_by_key(columns):
        fast = ColumnEntries(columns, rows)
        plain = KeyEntries(list(fast))
        assert fast.names == plain.names
        for index in range(len(plain)):
            assert fast.in_flight_at(index) == plain.in_flight_at(index)
            wanted = [freeze(each) for each in rng.sample([*VALUES, 2, [1, 2]], 2)]
            names, after = rng.choice([["read"], ["read", "write"]]), rng.randrange(-1, 400)
            found = [
                (
                    [*each.involving(wanted, names, after=after)],
                    [*each.involving(wanted, names, pending_at=after)],
                    [*each.distinct_results(names, after=after)],
                    [*each.latest_first(names, after=after)],
                )
                for each in (fast, plain)
            ]
            assert found[0] == found[1]

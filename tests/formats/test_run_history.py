"""A run that is read as columns has the same content as one that is read line by line."""

import random
from itertools import pairwise
from pathlib import Path

import pytest

from harness import Run, Spec, pipeline
from harness.account.intervals import long_gaps
from harness.cli.commands import run_command
from harness.errors import HistoryError
from harness.formats import run_history
from harness.formats.run_history import ScannedRows, ScannedRun, read_run_history
from harness.history.files import encode, read_history
from harness.history.operations import NEMESIS, Op
from harness.history.recorded import Recorded
from harness.report.operation_columns import operations
from harness.wording.names import key_names

PLAIN = [None, 1, 20, [1, 2], [1, 2, None]]
OTHER = [True, -1, 'é"', [], [1, 2, 3, 4], {"a": 1}, [["r", "x", 1]], [["w", "y", 2]]]


def write_random_history(path: Path, seed: int) -> None:
    rng, in_flight, time, lines = random.Random(seed), dict[int, Op](), 0, []
    values = PLAIN + OTHER * (seed % 2)
    for index in range(rng.randrange(60, 120)):
        time += rng.choice([0, 1, 5000])
        process, value = rng.randrange(6), [rng.randrange(3), rng.choice(values)]
        if process == 5:
            op = Op(index, time, "info", NEMESIS, "note", 0.5)
        elif process in in_flight:
            op = in_flight.pop(process).completed(
                rng.choice(["ok", "ok", "fail", "info"]),
                index=index,
                time=time,
                value=value,
                error=rng.choice([None, "timeout\0"]),
                role=rng.choice([None, "replica"]),
            )
        else:
            f, node = rng.choice(["read", "write"]), rng.choice([None, "n1"])
            op = in_flight[process] = Op(index, time, "invoke", process, f, value, node=node)
        lines.append(encode(op) + b"\n")
    path.write_bytes(b"".join(lines))


@pytest.mark.parametrize("seed", range(30))
def test_queries_agree_with_loops_over_the_operations(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_history, "MIN_MAPPED_BYTES", seed % 3 * 10**6)
    write_random_history(path := tmp_path / "history.jsonl", seed)
    decoded = Recorded(read_history(path)[0], fenced=seed > 20)
    scanned, pairs = read_run_history(path, fenced=decoded.fenced)[0], decoded.pairs
    path.unlink()
    assert isinstance(scanned, ScannedRun)
    assert (scanned.began_at, scanned.ended_at) == (decoded.began_at, decoded.ended_at)
    for table in (scanned.table, decoded.table):
        assert list(table.where(decoded.on_primary)) == decoded.primary_pairs
        on_key = table.where(lambda p: p.value[0] == 1, by="key")
        assert list(on_key) == [p for p in pairs if p.value[0] == 1]
        assert list(table.between("call", 5, 30)) == [p for p in pairs if 5 <= p.invoke.index <= 30]
        latencies = [p.outcome.time - p.invoke.time for p in pairs if p.type == "ok"]
        assert list(table.succeeded().latencies()) == sorted(latencies)
    packed = operations(pairs, timed=True, names_of=key_names)
    assert operations(scanned.table, timed=True, names_of=key_names) == packed
    columns = decoded.columns(independent=True, primary=True)
    assert scanned.columns(independent=True, primary=True) == columns
    assert dict(scanned.by_index) == decoded.by_index
    assert scanned.by_index[pairs[0].invoke.index] is scanned.pairs[0]
    assert scanned.history == decoded.history


@pytest.mark.slow
def test_a_damaged_history_is_read_or_refused_as_by_the_python_reader(tmp_path: Path) -> None:
    write_random_history(path := tmp_path / "history.jsonl", 1)
    intact, rng = path.read_bytes(), random.Random(1)
    for _ in range(500):
        at = rng.randrange(len(intact))
        rest = intact[at + rng.choice([0, 1, 1, 80, len(intact)]) :]
        path.write_bytes(intact[:at] + bytes(rng.sample(b'07 ,"]}\n\\\xff', 1)) + rest)
        try:
            history, warnings = read_history(path)
        except HistoryError:
            with pytest.raises(HistoryError):
                read_run_history(path)
        else:
            recorded, reported = read_run_history(path)
            assert (recorded.history, reported) == (history, warnings)


def test_times_beyond_63_bits_are_refused_in_a_run_but_not_in_a_file(tmp_path: Path) -> None:
    ops = [Op(i, 2**63 + i, "ok" if i % 2 else "invoke", 0, "read", 1) for i in range(240)]
    ops[0].f = ops[1].f = "write"
    (path := tmp_path / "h.jsonl").write_bytes(b"".join(encode(op) + b"\n" for op in ops))
    with pytest.raises(HistoryError, match="63 bits"):
        read_run_history(path)[0].table.latencies()
    assert run_command(["check", "--model", "register", str(path), f"--report={path}.html"]) == 0


def test_long_gaps_are_those_between_neighbours() -> None:
    rng = random.Random(1)
    for _ in range(500):
        times = sorted(rng.choices(range(50), k=rng.randrange(15)))
        points = [5, *(time for time in times if 5 < time < 40), 40]
        assert list(long_gaps(times, 5, 40, 4)) == [
            (a, b) for a, b in pairwise(points) if b - a > 3
        ]


@pytest.mark.system
@pytest.mark.parametrize(
    ("target", "nemesis"),
    [("redis-model", "pause"), ("redis-model", "partition,failover"), ("memorydb", "slow-disk")],
)
def test_a_register_run_is_checked_and_reported_without_decoding_it(
    target: str, nemesis: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ScannedRows, "decode_all", lambda _: pytest.fail("decoded every operation"))
    spec = Spec(
        target=target,
        environment="simulated",
        nemesis=nemesis,
        seed=1,
        time_limit_s=5,
        rate=100,
    )
    pipeline.execute(spec, run := Run(tmp_path / "run"))
    pipeline.report(checked := pipeline.judge(run))
    assert isinstance(checked.recorded, ScannedRun)

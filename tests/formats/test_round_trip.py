"""The export of each workload's history has the verdict of the original, without any option."""

import random
from pathlib import Path

import msgspec
import pytest

from harness import pipeline
from harness.cli import export, run_command
from harness.history import Op, read_history
from harness.registry import names
from harness.results import Run
from harness.spec import Spec
from tests.checkers.recorded.corruptions import drop_replies
from tests.support.histories.simulated import WORLD

FORMATS = next(p for p in export.command.params if p.name == "name").type.choices
MODELS = {
    "bank": "bank",
    "commands": "redis",
    "counter": "counter pn-counter",
    "keyspace": "set",
    "list-append": "transactions strict-serializable",
    "lock": "lease",
    "log": "log all",
    "queue": "list-queue",
    "register": "cas-register",
    "replica-reads": "list",
    "rw-register": "transactions strict-serializable",
    "sessions": "list",
    "set": "set",
    "stream": "list-queue",
    "wait": "register",
}
WITHOUT_MODEL = {"application", "blocking", "dialogues", "differential", "messages", "ttl"}
# Only the run's own checks know these operations of `queue` and `stream`.
PROBES = {"waiting", "kept", "claim", "next", "ack"}


def write_run(folder: Path, ops) -> Path:
    folder.mkdir()
    (folder / "test.json").write_text("{}")
    numbered = [msgspec.structs.replace(op, index=i) for i, op in enumerate(ops)]
    (folder / "history.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(numbered))
    return folder


@pytest.fixture
def exit_codes(capsys):
    def of_original_and_exports(source: Path, model: str) -> set[int]:
        paths = [source]
        for name in FORMATS:
            capsys.readouterr()
            assert run_command(["export", str(source), "--format", name]) == 0
            paths.append(source.with_name(f"{source.name}.{name}"))
            paths[-1].write_text(capsys.readouterr().out)
        return {run_command(["check", "--model", model, str(path)]) for path in paths}

    return of_original_and_exports


def falsified(value):
    """Return a result with another last scalar."""
    if type(value) is dict:
        return {**value, "0": falsified(value["0"])}
    if type(value) is list:
        return [*value[:-1], falsified(value[-1] if value else None)]
    return 987_654


@pytest.mark.system
@pytest.mark.parametrize("workload", sorted({*names("harness.workloads")} - WITHOUT_MODEL))
def test_every_workload(tmp_path: Path, exit_codes, workload: str) -> None:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload=workload,
        seed=1,
        time_limit_s=0.15,
        concurrency=3,
        rate=200,
        world=WORLD,
    )
    pipeline.execute(spec, Run(tmp_path / "run"))
    history, _ = read_history(tmp_path / "run" / "history.jsonl")
    ops = [op for op in history if op.f not in PROBES]
    correct = write_run(tmp_path / "correct", ops)
    lossy = [op for op in drop_replies(history, random.Random(1), 3) if op.f not in PROBES]
    indeterminate = write_run(tmp_path / "indeterminate", lossy)
    reads = [p for p in history.pairs() if p.invoke.f == "read" and p.invoke.node is None]
    for read in reads[-3:]:
        read.done.value = falsified(read.done.value)
    broken = write_run(tmp_path / "broken", ops)
    for model in MODELS[workload].split():
        assert exit_codes(correct, model) == {0}
        assert exit_codes(indeterminate, model) in ({0}, {2})
        assert exit_codes(broken, model) == {1}


def sequential(*operations) -> list[Op]:
    return [
        Op(0, 2 * i + (kind == "ok"), kind, 0, f, [0, value])
        for i, (f, argument, result) in enumerate(operations)
        for kind, value in (("invoke", argument), ("ok", result))
    ]


APPENDED = [("append", 7, [7, 0]), ("poll", None, [[0, 7]])]
EMPTY, FULL = ("read", None, []), ("read", None, [[0, 7]])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "operations", "code"),
    [
        ("register", [("write", 1, 1), ("read", None, 1), ("read", None, None)], 1),
        ("counter", [("add", 1, [1, 2]), ("read", None, 1)], 1),
        ("log", [*APPENDED, EMPTY, FULL], 0),
        ("log", [*APPENDED, FULL, EMPTY], 1),
        ("log", APPENDED, 2),
    ],
)
def test_the_rules_of_a_run_survive(tmp_path: Path, exit_codes, model, operations, code) -> None:
    run = write_run(tmp_path / "run", sequential(*operations))
    assert exit_codes(run, model) == {code}
    for name in FORMATS:
        assert exit_codes(tmp_path / f"run.{name}", model) == {code}
        assert run_command(["export", str(run), "--format", name, "--keys", str(tmp_path)]) == 0
        assert run_command(["check", "--model", model, str(tmp_path / f"0.{name}")]) == code


@pytest.mark.parametrize("f", ["append", "send"])
@pytest.mark.parametrize(("records", "code"), [("[[0 7] [1 8]]", 0), ("[[1 8] [0 7]]", 1)])
def test_a_table_of_a_log(tmp_path: Path, exit_codes, f: str, records: str, code: int) -> None:
    path = tmp_path / "table.csv"
    path.write_text(
        "client,op,key,value,result,start,end\n"
        f"1,{f},k,7,0,0,1\n1,{f},k,8,1,2,3\n2,poll,k,,{records},4,5\n"
    )
    assert exit_codes(path, "log") == {code}


@pytest.mark.parametrize(
    ("name", "line", "code"),
    [
        ("a.edn", "{{:process 0, :type :{}, :f :{}, :value {}}}\n", 1),
        ("a.txt", "0\t:{}\t:{}\t{}\n", 0),
    ],
)
def test_a_rebalance_stays_possible_or_excluded(tmp_path, exit_codes, name, line, code) -> None:
    operations = [
        ("subscribe", "[1]", "[1]"),
        ("send", "[[:send 1 7]]", "[[:send 1 [0 7]]]"),
        ("poll", "[[:poll] [:poll]]", "[[:poll {1 [[0 7]]}] [:poll {1 [[0 7]]}]]"),
    ]
    text = "".join(line.format("invoke", f, a) + line.format("ok", f, b) for f, a, b in operations)
    (tmp_path / name).write_text(text)
    assert exit_codes(tmp_path / name, "log") == {code}


def test_an_export_warns_if_its_source_is_ambiguous(tmp_path: Path, capsys) -> None:
    path = tmp_path / "table.csv"
    path.write_text(
        "client,op,value,result,start,end\n1,send,7,0,0,1\n2,poll,7,0,2,4\n2,poll,7,0,3,5\n"
    )
    assert run_command(["export", str(path)]) == 0
    assert "may get the verdict unknown" in capsys.readouterr().err

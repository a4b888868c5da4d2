"""Values of unexpected types get a verdict or a one-line error, with every model and level."""

import copy
import json
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from harness.checkers import consistency, convergence
from harness.checkers.isolation import LEVELS
from harness.cli import run_command
from harness.models.base import INCONSISTENT
from harness.registry import load, names
from tests.checkers.consistency import random_histories
from tests.checkers.isolation import definitions, delete_select_oracle
from tests.support.exploration import seeds
from tests.support.histories.files import jsonl, run_check, txn
from tests.support.model_cases import MODEL_CASES

Event = dict[str, Any]
OTHER_VALUES = (
    None, True, 0, 3, -1, 2.5, 2**70, "", "3", "text", [], [None], [1, 2], [1, "a", None], [[1]],
    {}, {"a": 1}, json.loads("[" * 150 + "]" * 150),
)  # fmt: skip
# Output that reveals an internal error, even if the error was caught.
INTERNAL_ERROR_PHRASES = ("Traceback", "no counterexample", "unusual history", "checkers disagree")
# Example operations as (f, argument, result), for the models that `MODEL_CASES` lacks.
EXAMPLES = {
    "lease": [
        ("acquire", ["a", None], ["a", 1]),
        ("release", "a", ["a", True]),
        ("acquire", ["b", None], ["b", 2]),
    ],
    "expiring": [("write", 1, 1), ("read", None, 1), ("expire", None, None)],
    "redis": [
        ("write", [["SET", "a", "1"], None], [["SET", "a", "1"], "OK"]),
        ("read", [["GET", "a"], None], [["GET", "a"], "1"]),
    ],
    "set-full": [("add", 1, 1), ("add", 2, 2), ("read", None, [1, 2])],
    "pn-counter": [("add", 1, 1), ("add", 2, 2), ("read", None, 3)],
    "total-queue": [("enqueue", 1, 1), ("dequeue", None, 1), ("dequeue", None, None)],
}
EXAMPLES |= {
    "application": EXAMPLES["redis"],
    "g-set": EXAMPLES["set-full"],
    "broadcast": EXAMPLES["set-full"],
    "at-least-once-queue": EXAMPLES["total-queue"],
    "g-counter": EXAMPLES["pn-counter"],
}
MODELS = list(
    dict.fromkeys([*names("harness.models"), *LEVELS, *consistency.MODELS, *convergence.MODELS])
)


def generate_model_operations(model: str, rng: random.Random) -> Iterator[tuple[str, Any, Any]]:
    """Yield the operations of one client on a sequential model."""
    kind = load("harness.models", model)
    cases = [c for name, c in MODEL_CASES.items() if type(c[0]) is kind and "keeps" not in name]
    instance, choose_operation, compute_result = rng.choice(cases)
    state = instance.init()
    for i in range(7):
        f, value = choose_operation(rng, i)
        after = instance.step(state, f, value, False)
        if after is not INCONSISTENT:
            yield f, value, compute_result(f, value, state, after)
            state = after


def generate_history(model: str, rng: random.Random) -> tuple[list[Event], list[str]]:
    """Return a well-formed history for a model, and the options to read it."""
    if model in LEVELS or model in consistency.MODELS:
        options = ["--independent"] if model in consistency.MODELS else []
        if options:
            ops = list(random_histories.generate(rng.randrange(10**6)))
        elif rng.random() < 0.3:
            ops = delete_select_oracle.generate(rng, selects=True)
        else:
            ops = list(definitions.history(definitions.generate_transactions(rng)))
        events = [{"type": o.type, "process": o.process, "f": o.f, "value": o.value} for o in ops]
    else:
        options = ["--no-independent"]
        events = [
            {"type": kind, "process": 0, "f": f, "value": value}
            for f, argument, result in EXAMPLES.get(model) or generate_model_operations(model, rng)
            for kind, value in (("invoke", argument), ("ok", result))
        ]
    return json.loads(json.dumps(events, default=list)), options


def index_paths(value: Any) -> Iterator[tuple[Any, ...]]:
    """Yield the indices that lead to each part of a value."""
    yield ()
    for index in range(len(value)) if isinstance(value, list) else ():
        yield from ((index, *path) for path in index_paths(value[index]))


def corrupt(events: list[Event], rng: random.Random) -> None:
    """Replace one part of a result, and usually also the same part of its invocation."""
    at = rng.choice([i for i, event in enumerate(events) if event["type"] != "invoke"])
    done = events[at]
    invocation = next(e for e in reversed(events[:at]) if e["process"] == done["process"])
    path, other = rng.choice(list(index_paths(done["value"]))), rng.choice(OTHER_VALUES)

    def locate(event: Event) -> tuple[Any, Any]:
        parent, index = event, "value"
        for following in path:
            parent, index = parent[index], following
        return parent, index

    changed = [locate(done)]
    if path in index_paths(invocation["value"]) and rng.random() < 0.8:
        parent, index = locate(invocation)
        changed += [(parent, index)] if parent[index] == changed[0][0][changed[0][1]] else []
    for parent, index in changed:
        parent[index] = copy.deepcopy(other)


def write_corrupted_history(model: str, seed: int, folder: Path) -> list[str]:
    """Write a corrupted history, and return the arguments that check it."""
    rng = random.Random(f"{model} {seed}")
    events, options = generate_history(model, rng)
    if events:
        corrupt(events, rng)
    path = folder / "history.json"
    path.write_text("\n".join(map(json.dumps, events)))
    options += rng.choice([["--json"], ["--explain", "--report", str(folder / "report.html")]])
    return ["check", str(path), "--model", "all" if seed % 5 == 4 else model, *options]


@pytest.mark.slow
@pytest.mark.parametrize("model", MODELS)
def test_a_wrong_type_gets_a_verdict_or_an_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], model: str
) -> None:
    for seed in seeds(3, 30):
        code = run_command(write_corrupted_history(model, seed, tmp_path))
        output = "".join(capsys.readouterr())
        assert code in (0, 1, 2, 254), (seed, output)
        assert not any(sign in output for sign in INTERNAL_ERROR_PHRASES), (seed, output)


@pytest.mark.parametrize("use_all", [False, True])
@pytest.mark.parametrize(
    ("model", "operations", "error"),
    [
        ("set", [("add", 1), ("size", None, "1")], "operation 2, size \"1\": the size '1' is not"),
        (
            "list-queue",
            [("push", 1), ("push", 2, [2, "2"]), ("read", None, [1, 2])],
            "the length '2' is not a number",
        ),
        ("priority-queue", [("insert", 1), ("insert", "a")], "operation 2, insert a"),
        # These elements cannot be compared, but that happens only in another linearization or with
        # another outcome.
        (
            "priority-queue",
            [("insert", 1), ("remove-min", None, 1), ("insert", "a"), ("remove-min", None, "b")],
            "operation 4, insert a",
        ),
        (
            "sorted-set",
            [("add", ["b", 1]), ("add", [3, 1], [3, 1, False]), ("pop-min", None, ["b", 1])],
            "operation 2, add [3, 1, false]",
        ),
    ],
)
def test_the_error_names_the_operation(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    model: str,
    operations: list[tuple],
    error: str,
    use_all: bool,
) -> None:
    path = tmp_path / "history.json"
    path.write_text(jsonl(*((0, "ok", *operation) for operation in operations)))
    code, output = run_check(path, capsys, "--model", "all" if use_all else model)
    assert code == 254
    assert error in output


@pytest.mark.slow
@pytest.mark.parametrize("depth", range(196, 202))
def test_a_value_nested_as_deeply_as_the_scanner_allows_gets_a_verdict(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], depth: int
) -> None:
    path, deep = tmp_path / "history.json", json.loads("[" * depth + "1" + "]" * depth)
    for model, operations in (
        ("serializable", [txn(0, ["w", "x", deep], ["r", "y", 5])]),
        ("register", [(0, "ok", "write", deep), (0, "ok", "read", None, 5)]),
    ):
        path.write_text(jsonl(*operations))
        for files in ([], [str(path)]):
            code, output = run_check(path, capsys, *files, "--model", model, "--initial", "null")
            assert code == 1, output
            assert "never written" in output


def test_nil_at_the_end_of_a_list_is_a_violation(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "history.json"
    path.write_text(jsonl(txn(0, ["append", "x", 1], ["r", "x", [1, None]])))
    code, output = run_check(path, capsys, "--model", "serializable")
    assert code == 1
    assert "with nil directly after its own 1" in output


@pytest.mark.parametrize("element", [[], [1], [1, 2], [1, True], [1, 2, 3]], ids=str)
@pytest.mark.parametrize(
    ("model", "f", "result"),
    [("list-queue", "push", 5), ("sorted-set", "remove", True), ("set", "remove", True)],
)
def test_an_element_that_is_a_list_gets_a_counterexample(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    model: str,
    f: str,
    result: Any,
    element: Any,
) -> None:
    """Minimization turns a write's [element, result] into the bare element.

    An element that is itself a list must not then be mistaken for such a pair.
    """
    path, value = tmp_path / "history.json", [element, result]
    path.write_text(jsonl((0, "ok", "read", None, []), (0, "ok", f, value, value)))
    code, output = run_check(path, capsys, "--model", model, "--no-independent")
    assert code == 1, output
    assert not any(sign in output for sign in INTERNAL_ERROR_PHRASES), output

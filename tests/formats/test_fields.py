"""Tests that renaming, adding or dropping a field of a history never changes a verdict silently."""

import csv
import io
import json
import random
from collections import Counter

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.errors import UsageError
from harness.formats import edn
from harness.formats.layout import FieldOptions
from tests.support.exploration import seeds

ROLES = {
    "client": "process",
    "op": "operation",
    "key": "key",
    "value": "value",
    "result": "result",
    "start": "start",
    "end": "end",
    "status": "status",
    "type": "type",
    "time": "time",
    "process": "process",
    "f": "operation",
}
SYNONYMS = {
    "client": ["ClientId", "thread"],
    "op": ["Command", "action"],
    "key": ["account", "Key"],
    "value": ["val", "payload", "Input"],
    "result": ["output", "got"],
    "start": ["call_time", "t0"],
    "end": ["ReturnTime", "t1"],
    "status": ["outcome", "state"],
    "type": ["event", "phase"],
    "time": ["timestamp", "when"],
    "process": ["client_id"],
    "f": ["op"],
}
NOISE = {
    "constant": lambda rng, i: "eu",
    "label": lambda rng, i: rng.choice(["a", "b", "c"]),
    "serial": lambda rng, i: 1000 + i,
    "flag": lambda rng, i: rng.random() < 0.5,
    "sparse": lambda rng, i: rng.choice([None, None, None, "retried"]),
}
SYNTAXES = ["csv", "jsonl", "json", "edn"]


def random_register_history(rng):
    """Return operations on two registers, and whether they are linearizable.

    In about half of the histories, the last read is stale.
    """
    state, found, now = {}, [], 0
    keys = ["x", "y", "x", "y", "x", *rng.choices("xy", k=rng.randrange(2, 12))]
    for i, key in enumerate(keys):
        op = {
            "client": rng.randrange(3),
            "op": "read",
            "key": key,
            "value": None,
            "result": state.get(key),
            "start": now + 1,
            "end": now + 3,
            "status": "ok",
        }
        now += 4
        if i < 4 or (i > 4 and rng.random() < 0.4):
            op |= {"op": "write", "value": 100 + i, "result": None}
            if i >= 4 and rng.random() < 0.4:
                op["status"] = "fail"
            else:
                state[key] = op["value"]
        found.append(op)
    is_valid = rng.random() < 0.5
    last = {"client": 0, "op": "read", "key": "x", "value": None, "start": now + 1, "end": now + 3}
    return [*found, last | {"result": state["x"] if is_valid else 100, "status": "ok"}], is_valid


def to_events(ops):
    """Split operations into invocation and completion events, grouped by client.

    Because of the grouping, only the timestamps give the true order of the events.
    """
    found = []
    for op in sorted(ops, key=lambda op: op["client"]):
        both = {"process": op["client"], "f": op["op"], "key": op["key"], "value": op["value"]}
        found.append(both | {"type": "invoke", "time": op["start"], "result": None})
        found.append(both | {"type": op["status"], "time": op["end"], "result": op["result"]})
    return found


def serialize_records(records, syntax, quoting=csv.QUOTE_MINIMAL):
    if syntax == "csv":
        text = io.StringIO()
        writer = csv.DictWriter(text, list(records[0]), lineterminator="\n", quoting=quoting)
        writer.writeheader()
        writer.writerows(records)
        return text.getvalue()
    if syntax == "json":
        return json.dumps(records, indent=1)
    if syntax == "jsonl":
        return "".join(json.dumps(record) + "\n" for record in records)
    maps = (" ".join(f":{k} {edn.write(v)}" for k, v in record.items()) for record in records)
    return "".join(f"{{{fields}}}\n" for fields in maps)


def check_outcome(path, **options):
    """Check a file. Return the verdict, or `error` for a usage error, and the explanation."""
    try:
        verdict = check_file(
            path, HistoryFileOptions(model="register", options=FieldOptions(**options))
        ).verdict
    except UsageError as e:
        return "error", str(e).replace(str(path), "")
    return verdict.valid, verdict.why


def random_cases(shape, count):
    """Yield (random generator, history, expected verdict) for `count` seeds.

    A history has separate invocation and completion events if `shape` is "events", and otherwise
    one record per operation.
    """
    for seed in seeds(count):
        rng = random.Random(seed)
        ops, is_valid = random_register_history(rng)
        yield rng, to_events(ops) if shape == "events" else ops, is_valid


@pytest.fixture(params=SYNTAXES)
def syntax(request):
    return request.param


@pytest.fixture(params=["operations", "events"])
def shape(request):
    return request.param


@pytest.fixture
def path(tmp_path, syntax):
    return tmp_path / f"history.{syntax}"


@pytest.mark.slow
def test_a_renamed_field_keeps_the_verdict_or_is_reported(path, syntax, shape):
    seen = Counter()
    for rng, records, is_valid in random_cases(shape, 4):
        for old in records[0]:
            new = rng.choice([*SYNONYMS[old], "zork", "zork"])
            renamed = [{new if k == old else k: v for k, v in r.items()} for r in records]
            path.write_text(serialize_records(renamed, syntax))
            found, why = check_outcome(path)
            seen[found] += 1
            if found != is_valid:
                assert found in ("error", "unknown"), (old, new, why)
                assert new in why, (old, new, why)
                assert check_outcome(path, fields=((new, ROLES[old]),))[0] == is_valid, (old, new)
    assert seen.keys() >= {"unknown", "error"}
    assert seen[True] + seen[False] > 0


@pytest.mark.slow
def test_an_added_field_keeps_the_verdict_or_is_reported(path, syntax, shape):
    seen = Counter()
    for rng, records, is_valid in random_cases(shape, 4):
        for noise in NOISE.values():
            added = [record | {"zork": noise(rng, i)} for i, record in enumerate(records)]
            path.write_text(serialize_records(added, syntax))
            found, why = check_outcome(path)
            seen[found == is_valid] += 1
            if found != is_valid:
                assert found == "unknown", why
                assert "zork" in why
                assert check_outcome(path, fields=(("zork", "ignore"),))[0] == is_valid
    assert seen[True] > 2 * seen[False], "an extra field should rarely make the verdict unknown"


@pytest.mark.slow
def test_a_missing_required_field_is_named_in_the_error(path, syntax, shape):
    required = {"operations": ["op", "value", "start", "end"], "events": ["f", "value", "type"]}
    for _, records, _ in random_cases(shape, 4):
        for name in required[shape]:
            dropped = [{k: v for k, v in record.items() if k != name} for record in records]
            path.write_text(serialize_records(dropped, syntax))
            found, why = check_outcome(path)
            assert found == "error", (name, why)
            assert ROLES[name] in why


def test_a_file_without_the_results_of_reads_is_never_valid(path, syntax, shape):
    for _, records, _ in random_cases(shape, 4):
        dropped = [{k: v for k, v in record.items() if k != "result"} for record in records]
        path.write_text(serialize_records(dropped, syntax))
        found, why = check_outcome(path)
        assert found == "unknown", why
        assert "no read returned a value" in why


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_encodings_line_ends_and_quoting_keep_the_verdict(path, syntax, shape, encoding):
    for _, records, is_valid in random_cases(shape, 2):
        for line_end in ("\n", "\r\n", "\r"):
            text = serialize_records(records, syntax, csv.QUOTE_ALL).replace("\n", line_end)
            path.write_bytes(text.encode(encoding))
            assert check_outcome(path)[0] == is_valid


@pytest.mark.slow
@pytest.mark.parametrize("suffix", [*SYNTAXES, "log", "txt", "out"])
def test_content_overrides_a_wrong_file_extension(tmp_path, syntax, shape, suffix):
    for _, records, is_valid in random_cases(shape, 2):
        path = tmp_path / f"history.{suffix}"
        path.write_text(serialize_records(records, syntax))
        assert check_outcome(path)[0] == is_valid


@pytest.mark.slow
def test_malformed_values_give_a_verdict_or_a_one_line_error(path, syntax, shape):
    malformed = [
        None,
        True,
        -1,
        1.5,
        1e300,
        "",
        "nemesis",
        "-",
        [],
        [[]],
        ["r"],
        [["r", 1]],
        {},
        {"a": 1},
    ]
    for rng, records, _ in random_cases(shape, 30):
        for _ in range(rng.randint(1, 2)):
            rng.choice(records[:3] + records)[rng.choice(list(records[0]))] = rng.choice(malformed)
        path.write_text(serialize_records(records, syntax))
        found, why = check_outcome(path)
        assert found in (True, False, "unknown", "error")
        assert "\n" not in why


@pytest.mark.parametrize(("completion", "verdict"), [("return", "unknown"), ("ok", False)])
def test_an_exception_is_ignored_only_if_the_type_states_the_outcome(path, completion, verdict):
    done = {"type": completion, "error": None}
    records = [
        {"process": 0, "type": "invoke", "f": "write", "value": 1},
        {"process": 0, "f": "write", "value": 1, **done},
        {"process": 0, "type": "invoke", "f": "write", "value": 2},
        {"process": 0, "f": "write", "value": 2, **done, "exception": "TimeoutError"},
        {"process": 1, "type": "invoke", "f": "read", "value": None},
        {"process": 1, "f": "read", "value": 1, **done},
        {"process": 2, "type": "invoke", "f": "read", "value": None},
        {"process": 2, "f": "read", "value": None, **done, "error": "timeout"},
    ]
    if completion == "ok":
        records[-1]["type"] = "fail"
    path.write_text("".join(f"{json.dumps(record)}\n" for record in records))
    assert check_outcome(path)[0] == verdict

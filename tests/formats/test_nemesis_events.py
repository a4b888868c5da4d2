"""The nemesis events of an imported history appear in the explanation of its violation."""

import json
from pathlib import Path

import pytest

from harness.checkers.history_files.check import check_file
from harness.checkers.history_files.imported_faults import fault_lines, load_faults
from harness.checkers.history_files.loading import HistoryFileOptions
from harness.formats import edn
from harness.report.explanations import explanations

EVENTS = [
    ("nemesis", "info", "kill", None),
    ("nemesis", "info", "start", None),
    (2, "invoke", "read", None),
    (2, "ok", "read", None),
    (10, "invoke", "write", 7),
    (10, "ok", "write", 7),
    ("nemesis", "info", "start-partition", None),
    (10, "invoke", "write", 8),
    (10, "ok", "write", 8),
    ("nemesis", "info", "start-partition", ["isolated", {"n1": ["n2"], "n2": ["n1"]}]),
    (1, "invoke", "read", None),
    (1, "ok", "read", 7),
    ("nemesis", "info", "stop-partition", None),
    ("nemesis", "info", "pause", None),
]


def history_text(name: str, *, timed: bool) -> str:
    records, lines = [], []
    for at, (process, kind, f, value) in enumerate(EVENTS, 1):
        time = {"time": at * 10**7} if timed else {}
        records.append({"process": process, "type": kind, "f": f, "value": value, **time})
        who, text = str(process).replace("nem", ":nem"), edn.write(value)
        stamp = {"h.edn": ":time {}", "brackets.log": "[ {} ] "}.get(name, "{} ")
        stamp = stamp.format(at * 10**7) if timed else ""
        if name == "h.edn":
            lines.append(f"{{:process {who} :type :{kind} :f :{f} :value {text} {stamp}}}")
        else:
            lines.append(f"INFO [worker] jepsen.util: {stamp}{who}\t:{kind}\t:{f}\t{text}")
    if name == "h.json":
        return json.dumps(records, indent=1)
    return "\n".join(map(json.dumps, records) if name == "h.jsonl" else lines)


@pytest.mark.parametrize("timed", [True, False])
@pytest.mark.parametrize("name", ["h.edn", "h.json", "h.jsonl", "brackets.log", "bare.log"])
def test_only_the_overlapping_fault_is_shown(tmp_path: Path, name: str, timed: bool) -> None:
    (tmp_path / name).write_text(history_text(name, timed=timed))
    found = check_file(tmp_path / name, HistoryFileOptions(model="register"))
    assert found.subject is not None
    load_faults(found.subject)
    label = "nemesis start-partition (cut n1 | n2)"
    when = ", from 0.070 s to 0.130 s" if timed else ""
    assert fault_lines(found.subject, found.verdict) == [f"during these operations: {label}{when}"]
    (explained,) = explanations(found.verdict, found.recorded)
    assert [step.what for step in explained.steps] == ["write 7", "write 8", label, "read 7"]
    assert explained.has_slow_injection

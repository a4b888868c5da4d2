"""`harness check` of many files, of folders, and against every model that fits."""

from __future__ import annotations

import csv
import json
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from harness.cli import run_command
from tests.support.histories.files import DEEP, GOOD, STALE, jsonl, txn

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

SKEW = jsonl(txn(0, ["r", "x", None], ["w", "y", 1]), txn(1, ["r", "y", None], ["w", "x", 1]))


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    for name, text in {"good": GOOD, "stale": STALE, "deep": DEEP, "bad": "[1]\n"}.items():
        Path(f"{name}.jsonl").write_text(text)
    return tmp_path


def exit_code_and_output(capsys: pytest.CaptureFixture[str], *arguments: str) -> tuple[int, str]:
    code = run_command(["check", *arguments])
    return code, capsys.readouterr().out


def test_several_files_print_a_table_followed_by_the_reasons(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = "good.jsonl", "stale.jsonl", "deep.jsonl", "bad.jsonl"
    code, text = exit_code_and_output(capsys, *files, "--model", "register")
    assert code == 254
    table, *reasons, count = text.strip().split("\n\n")
    assert [line.split() for line in table.splitlines()] == [
        ["verdict", "file", "operations", "counterexample"],
        ["valid", "good.jsonl", "2"],
        ["invalid", "stale.jsonl", "3", "3"],
        ["error", "deep.jsonl"],
        ["error", "bad.jsonl"],
    ]
    assert [reason.partition(":")[0] for reason in reasons] == [*files[1:]]
    assert "nested too deeply" in reasons[1]
    assert count == "4 histories: 2 error, 1 invalid, 1 valid"
    assert exit_code_and_output(capsys, *files[:2], "--model", "register")[0] == 1


def test_a_single_file_prints_one_line(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    arguments = "--model", "register"
    line = "valid  good.jsonl  2 operations on 1 key are linearizable\n"
    assert exit_code_and_output(capsys, "good.jsonl", *arguments) == (0, line)


def test_json_and_csv_have_a_line_for_each_file(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    formula = "=1+1,\n.jsonl"
    Path(formula).write_text(STALE)
    arguments = "good.jsonl", formula, "bad.jsonl", "--model", "register"
    code, text = exit_code_and_output(capsys, *arguments, "--json")
    rows = [json.loads(line) for line in text.splitlines()]
    assert (code, [row["exit_code"] for row in rows]) == (254, [0, 1, 254])
    assert [row["file"] for row in rows] == ["good.jsonl", formula, "bad.jsonl"]
    assert (rows[1]["verdict"], rows[1]["operations"], rows[1]["witness"]) == ("invalid", 3, 3)
    assert rows[1]["claims"]["register"] == {"verdict": "invalid", "why": rows[1]["why"]}
    (witness,) = rows[1]["witnesses"]
    assert (witness["claim"], witness["operations"]) == ("register", [0, 2, 4])
    assert "client 1 read 1" in witness["sentence"]
    code, text = exit_code_and_output(capsys, *arguments, "--csv")
    head, *lines = csv.reader(text.splitlines())
    assert head == ["file", "verdict", "operations", "holds", "witness", "why"]
    assert [line[:3] for line in lines] == [
        ["good.jsonl", "valid", "2"],
        ["./=1+1,\\n.jsonl", "invalid", "3"],
        ["bad.jsonl", "error", ""],
    ]
    assert (
        exit_code_and_output(capsys, "bad.jsonl", "--model", "register", "--json")[1].count("\n")
        == 1
    )


def test_a_folder_expands_to_the_histories_in_it(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run, jepsen = folder / "a" / "run", folder / "b" / "latest"
    for path in (run, jepsen / "n1", folder / ".hidden", folder / "empty"):
        path.mkdir(parents=True)
    for path in (run / "history.jsonl", folder / ".hidden" / "x.jsonl"):
        path.write_text(GOOD)
    (run / "results.json").write_text("{}")
    edn = "{:process 0 :type :invoke :f :write :value 1}\n"
    for name in ("history.edn", "results.edn", "jepsen.log", "n1/db.log"):
        (jepsen / name).write_text(edn)
    (folder / "c").mkdir()
    for name in ("history.edn", "other.edn"):  # not a Jepsen run, so both files count
        (folder / "c" / name).write_text(edn)
    (folder / "README.md").write_text("")
    (folder / "README.txt").write_text("Histories of two servers\n")
    (folder / "sizes.csv").write_text("name,size\na,1\n")
    (folder / "no_end.csv").write_text("op,value,start\nread,1,2\n")  # reported, not skipped
    text = exit_code_and_output(capsys, ".", "--model", "register", "--json")[1]
    assert [json.loads(line)["file"] for line in text.splitlines()] == [
        "bad.jsonl",
        "deep.jsonl",
        "good.jsonl",
        "no_end.csv",
        "stale.jsonl",
        "a/run",
        "b/latest/history.edn",
        "c/history.edn",
        "c/other.edn",
    ]
    assert run_command(["check", "empty", "--model", "register"]) == 254
    assert capsys.readouterr().err == "harness: empty: no history in this folder\n"
    assert exit_code_and_output(capsys, "empty", "good.jsonl", "--model", "register")[0] == 254


MEMORY_LIMITED_SCRIPT = """
import resource, sys
from harness.checkers import linearizability
from harness.checkers.history_files import model_matching
from harness.cli import run_command
run_command(["check", "good.jsonl", "--model", "register"])  # so that all is loaded
pages = int(open("/proc/self/statm").read().split()[0])
resource.setrlimit(resource.RLIMIT_AS, [pages * resource.getpagesize() + (20 << 20)] * 2)
sys.exit(run_command(["check", "big.jsonl", "good.jsonl", "--model", "register"]))
"""


def test_other_files_in_a_run_folder_are_not_treated_as_histories(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A run that stopped before it recorded a history leaves only logs and metadata."""
    for name in ("test.json", "hashes.json", "n1.log"):
        (tmp_path / name).write_text("{}")
    assert run_command(["check", str(tmp_path), "--model", "register"]) == 254
    assert "history.jsonl: No such file" in capsys.readouterr().err


@pytest.mark.system
def test_running_out_of_memory_does_not_stop_the_check_of_other_files(folder: Path) -> None:
    """The process has an address space limit, which causes a MemoryError in Python."""
    Path("big.jsonl").write_text(jsonl(*((0, "ok", "write", f"{i:06000}") for i in range(10_000))))
    done = subprocess.run(
        [sys.executable, "-c", MEMORY_LIMITED_SCRIPT], capture_output=True, text=True
    )
    assert done.returncode == 2, done.stderr
    assert "big.jsonl: not decided: the checker ran out of memory" in done.stdout
    assert "\nvalid    good.jsonl" in done.stdout


@pytest.mark.parametrize(
    ("text", "code", "holds", "tried"),
    [
        (GOOD, 0, ["register"], {"register": "valid", "causal": "valid"}),
        (STALE, 1, ["sequential"], {"register": "invalid", "causal": "valid"}),
        (
            SKEW,
            1,
            ["strong-session-snapshot-isolation"],
            {"serializable": "invalid", "causal": "valid"},
        ),
        (
            jsonl((0, "ok", "enqueue", 1), (0, "ok", "enqueue", 2), (1, "ok", "dequeue", None, 2)),
            0,
            ["unordered-queue"],
            {"fifo-queue": "invalid"},
        ),
        # Values repeat, so a read does not identify its write. A valid order exists.
        (
            jsonl((0, "ok", "write", 1), (0, "ok", "write", 1), (1, "ok", "read", None, 1)),
            0,
            ["register"],
            {"sequential": "valid"},
        ),
        (
            jsonl((0, "ok", "write", 1), (0, "ok", "write", 1), (1, "ok", "read", None, 2)),
            1,
            [],
            {"sequential": "invalid"},
        ),
        # A stale read of a list, whose appends lack the lengths that the list model expects.
        (
            jsonl((0, "ok", "append", 1), (0, "ok", "append", 2), (1, "ok", "read", None, [1])),
            1,
            ["sequential"],
            {"causal": "valid"},
        ),
        (jsonl((0, "info", "write", 1)), 2, [], {"all": "unknown"}),
        (jsonl((0, "ok", "fly", 1)), 254, [], {"read": "unknown"}),
    ],
    ids=[
        "linearizable",
        "sequential",
        "transactions",
        "queue",
        "repeated",
        "neither",
        "list",
        "nothing",
        "none",
    ],
)
def test_all_applicable_models_are_tried(
    folder: Path,
    capsys: pytest.CaptureFixture[str],
    text: str,
    code: int,
    holds: list[str],
    tried: dict[str, str],
) -> None:
    Path("a.jsonl").write_text(text)
    found, line = exit_code_and_output(
        capsys, "a.jsonl", "--model", "all", "--seconds", "300", "--json"
    )
    row = json.loads(line)
    assert (found, row["holds"]) == (code, holds), row
    assert (
        tried.items() <= {name: claim["verdict"] for name, claim in row["claims"].items()}.items()
    )


def test_the_strongest_model_comes_first(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    _, text = exit_code_and_output(capsys, "stale.jsonl", "--model", "all", "--seconds", "300")
    first, *lines = text.splitlines()
    assert (
        first == "invalid  stale.jsonl  9 models apply to this history; "
        "the strongest that the history satisfies: sequential"
    )
    assert lines[0].startswith("    invalid  register: client 1 read 1 at event 4, after ")
    weaker = "sequential", "causal-convergence", "causal-memory", "causal"
    assert lines[1:5] == [f"    valid    {name}" for name in weaker]


@pytest.mark.parametrize(
    ("model", "operations", "code", "why"),
    [
        ("serializable", STALE, 0, "each operation was treated as a transaction"),
        (
            "strict-serializable",
            STALE,
            1,
            "which client 0 (event 2) had set to 2 before client 1 (event 4)",
        ),
        (
            "serializable",
            jsonl((0, "ok", "enqueue", 1)),
            254,
            "1 is not a list of transaction steps",
        ),
        ("causal", STALE, 0, "3 operations satisfy causal consistency"),
        ("causal-memory", STALE, 0, "3 operations satisfy causal memory"),
        ("causal-convergence", STALE, 0, "3 operations satisfy causal convergence"),
        ("causal-convergence", SKEW, 0, "checked as the isolation level causal"),
        ("sequential", SKEW, 1, "not strong-session-serializable"),
        (
            "causal",
            jsonl((0, "ok", "write", 1), (0, "ok", "write", 1), (1, "ok", "read", None, 1)),
            0,
            "3 operations on 1 key are linearizable, so they satisfy causal",
        ),
        (
            "serializable",
            jsonl(txn(0, ["w", "x", 1]), txn(0, ["w", "x", 1]), txn(0, ["r", "x", 2])),
            1,
            "read 2 from x, which was never written",
        ),
        (
            "causal",
            jsonl(
                txn(0, ["w", "x", 1]),
                txn(0, ["w", "x", 1]),
                txn(0, ["w", "x", 2]),
                txn(0, ["r", "x", 1]),
            ),
            1,
            "read 1 from x, but none of its 2 possible writers fits",
        ),
    ],
)
def test_models_accept_both_single_operations_and_transactions(
    folder: Path,
    capsys: pytest.CaptureFixture[str],
    model: str,
    operations: str,
    code: int,
    why: str,
) -> None:
    Path("a.jsonl").write_text(operations)
    assert run_command(["check", "a.jsonl", "--model", model]) == code
    assert why in "".join(capsys.readouterr())


@pytest.mark.soak
def test_the_page_begins_with_a_table_and_fits_a_phone(folder: Path, browser: Chrome) -> None:
    name = f"{'long-' * 30}.jsonl"
    Path(name).write_text(STALE)
    files = "good.jsonl", "bad.jsonl", name
    run_command(["check", *files, "--model", "register", "--report", "a.html"])
    phone = {"width": 420, "height": 900, "deviceScaleFactor": 1, "mobile": True}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", phone)
    browser.get(f"file://{folder}/a.html")
    assert browser.execute_script("return document.documentElement.scrollWidth") <= 420
    shown = browser.find_elements("css selector", "#histories > tbody")
    cells = [each.find_element("css selector", "td[data-text]") for each in shown]
    names = [cell.get_dom_attribute("data-text") for cell in cells]
    assert names == ["bad.jsonl", name, "good.jsonl"], "the worst verdict comes first"
    assert "client 1 read 1 at event 4" in shown[1].text
    browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})

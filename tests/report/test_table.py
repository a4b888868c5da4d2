"""The report's table of operations: its columns, filters, search and keyboard use."""

import base64
import json
import zlib
from array import array
from pathlib import Path
from urllib.parse import urlencode

import pytest
from msgspec.structs import replace
from selenium.webdriver import Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import Select

from harness.checkers.verdict import Verdict
from harness.history import History, Op
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.report.command_words import command_words
from harness.report.data import document
from harness.report.drawings.bars import operation_label_lines
from harness.report.drawings.commands import CommandLabels
from harness.report.logs import Logs, logs
from harness.report.operation_columns import MAX_VALUE_BYTES, Operations, operations
from harness.report.page import render
from harness.spec import Spec

MS = 1_000_000


def sequential_history(*calls) -> History:
    """Return a history of sequential operations, each given as (f, value, outcome, error).

    Each operation takes 1 ms longer than the previous one.
    """
    ops, time = History(), 0
    for number, (f, value, outcome, error) in enumerate(calls):
        ops.append(Op(len(ops), time, "invoke", number % 3, f, value))
        time += (number + 1) * MS
        ops.append(Op(len(ops), time, outcome, number % 3, f, value, error, f"n{number % 2 + 1}"))
    return ops


def pack_columns(ops: History) -> Operations:
    return operations(
        ops.pairs(), timed=True, keys_of=lambda op: [f"h:k{op.value[0]}"], prefix="h:"
    )


def packed_value_lines(ops: History) -> list[str]:
    text = zlib.decompress(base64.b64decode(pack_columns(ops).columns["value"])).decode()
    return text.split("\n")[:-1]


def write(value, outcome="ok", error=None):
    return "write", [1, value], outcome, error


@pytest.mark.parametrize(
    "value", ["\0", "\u2028\u202e", "</script>", "é", 2**70, float("nan"), "a\ud800"]
)
def test_unusual_values_survive_packing(value) -> None:
    ops = sequential_history(write(value), write([value, None]))
    assert [repr(json.loads(line)) for line in packed_value_lines(ops)] == [
        repr(value),
        repr([value, None]),
    ]


def test_long_values_are_truncated_and_marked() -> None:
    short, long = packed_value_lines(sequential_history(write("é" * 900), write("é" * 1_000_000)))
    assert json.loads(short) == "é" * 900
    assert long.startswith("…")
    summary = json.loads(long[1:])
    assert summary["bytes"] == 2_000_002
    assert summary["begins"] == '"' + "é" * ((MAX_VALUE_BYTES - 1) // 2)
    assert summary["words"].startswith('write "é')


RECORD = RunRecord(
    spec=Spec(),
    command="",
    target=TargetInfo(target="redis", version="7"),
    environment=EnvironmentInfo(environment="local"),
    clients_began="2026-12-23T05:00:00.5+01:00",
)


def logs_and_page_lines(
    folder: Path, began: str = RECORD.clients_began, **files: str
) -> tuple[Logs, list[str]]:
    """Write log files for a 1 s run, and return its `Logs` and the lines that the page embeds."""
    for name, text in files.items():
        (folder / "logs" / name).mkdir(parents=True, exist_ok=True)
        (folder / "logs" / name / f"{name}.log").write_text(text, encoding="utf-8")
    ops = History([Op(0, 0, "invoke", 0, "read"), Op(1, 10**9, "ok", 0, "read")])
    found = logs(folder, replace(RECORD, clients_began=began), Recorded(ops), [])
    text = zlib.decompress(base64.b64decode(found.packed)).decode()
    return found, text.split("\n") if text else []


@pytest.mark.parametrize(
    "time",
    [
        "7:M 23 Dec 2026 05:00:01.250 #",  # a local process, in the local time zone
        "7:M 23 Dec 2026 04:00:01.250 #",  # a container, whose time zone is UTC
        "1797998401.250000 n1",
        "2026-12-23T04:00:01.250Z",
        "[2026-12-23 05:00:01,250]",
    ],
)
def test_log_lines_are_aligned_with_the_history(tmp_path, time) -> None:
    found, lines = logs_and_page_lines(
        tmp_path, n1=f"{time} here\n  and there\n", guard="nothing with a time\n"
    )
    assert lines == [f"750000\t1\t{time} here", "750000\t1\t  and there"]
    assert [(f.name, f.lines, f.told) for f in found.files] == [
        ("guard/guard.log", 1, 0),
        ("n1/n1.log", 2, 2),
    ]


def test_logs_of_a_simulation_begin_before_its_clients(tmp_path) -> None:
    _, lines = logs_and_page_lines(
        tmp_path, "1970-01-01T00:00:02+00:00", n1="0.5 n1#1 a\n2.5 n1#1 b\n"
    )
    assert lines == ["-1500000\t0\t0.5 n1#1 a", "500000\t0\t2.5 n1#1 b"]


def test_logs_of_runs_without_a_start_time_are_listed_but_not_embedded(tmp_path) -> None:
    found, lines = logs_and_page_lines(tmp_path, "", n1="1797998401.25 n1 a\n")
    assert (found.files[0].told, lines) == (0, [])


def test_long_logs_keep_the_lines_closest_to_events(tmp_path) -> None:
    """Without events in the history, all lines rank equally and the first ones are embedded."""
    found, lines = logs_and_page_lines(
        tmp_path, n1="".join(f"1797998401.{i:06} n1 {'x' * 90}\n" for i in range(20000))
    )
    assert found.files[0].lines == 20000
    assert 0 < found.files[0].told == len(lines) < 10000


@pytest.fixture
def table(browser: Chrome, tmp_path: Path):
    """Return a function that opens the report of a history and waits for its table."""

    def open_report(ops: History) -> Chrome:
        results = Results(
            valid=True, why="", expect="valid", claims={"coverage": Verdict(valid=True, why="")}
        )
        recorded = Recorded(ops)
        page = tmp_path / "report.html"
        shown = document(RECORD, results, recorded, lambda op: [f"h:k{op.value[0]}"], tmp_path)
        page.write_text(render(shown, tmp_path), encoding="utf-8")
        browser.get(page.as_uri())
        wait_for_table(browser)
        return browser

    return open_report


def wait_for_table(browser: Chrome) -> None:
    """Wait until the table has applied the filters and has been drawn."""
    browser.set_script_timeout(20)
    browser.execute_async_script("""
        const done = arguments[0];
        const look = () => {
          const grid = document.querySelector(".table-grid");
          if (grid?.getAttribute("aria-busy") === "false")
            requestAnimationFrame(() => requestAnimationFrame(done));
          else setTimeout(look, 20);
        };
        setTimeout(look, 20);""")


def column(browser: Chrome, name: str) -> list[str]:
    """Return the texts of a column in the visible rows."""
    cells = f"[...document.querySelectorAll('.table-body .{name}')]"
    return browser.execute_script(f"return {cells}.map((cell) => cell.textContent)")


def set_filter(browser: Chrome, name: str, text: str) -> None:
    """Set or clear one of the filter controls."""
    control = browser.find_element(By.XPATH, f"//label[contains(., '{name}')]/*[1]")
    if control.tag_name == "select":
        Select(control).select_by_visible_text(text or "all")
    elif text:
        control.send_keys(text)
    else:
        control.send_keys(Keys.CONTROL + "a", Keys.DELETE)
    wait_for_table(browser)


def test_the_table_describes_each_operation(table) -> None:
    calls_by_label = {
        "write 1": write(1),
        "read nothing": ("read", [1, None], "ok", None),
        "read": ("read", [1, None], "info", "timed out"),
        "cas 1 to 2": ("cas", [1, [1, 2, 1]], "ok", None),
        "cas 1 to 2, saw 3": ("cas", [1, [1, 2, 3]], "ok", None),
        "read x: 7, write y: 2": ("txn", [1, [["r", "x", 7], ["w", "y", 2]]], "ok", None),
        "read 12 values, last 11": ("read", [1, list(range(12))], "ok", None),
        "write 1180591620717411303424": write(2**70),
        'write "<b>\\u202e"': write("<b>\u202e"),
    }
    browser = table(sequential_history(*calls_by_label.values()))
    assert column(browser, "what") == list(calls_by_label)
    keys = ["1/x 1/y" if f == "txn" else "1" for f, *_ in calls_by_label.values()]
    assert column(browser, "key") == keys, "keys have their history names, not their server names"
    assert column(browser, "outcome")[2] == "unknown: timed out"


def test_the_table_and_the_drawings_use_the_same_labels(table) -> None:
    calls = [
        ("read", None, "ok"),
        ("read", None, "info"),
        ("read", [1, 2, 3], "ok"),
        ("read", list(range(9)), "ok"),
        ("write", 3, "fail"),
        ("cas", [1, 2, 1], "ok"),
        ("cas-watch", [1, 2, 3], "ok"),
        ("cas", [1, 2], "info"),
        ("append", [4, 2], "ok"),
        ("add", [4, True], "ok"),
        ("add", 4, "info"),
        ("transfer", {"amount": 3, "from": 1, "to": 2, "number": 7}, "ok"),
        ("read", {"0": 10, "1": 12}, "ok"),
        ("txn", [["r", 1, 2], ["append", 2, 3]], "ok"),
        ("txn", [["r", 1, None], ["w", 2, 3]], "info"),
        ("txn", [["r", 1, None]], "info"),
        ("txn", [["w", n, n] for n in range(9)], "ok"),
        ("set", [["SET", "a", "b"], "OK"], "ok"),
        ("read", [["a", ["b", 2]], 5], "ok"),
        ("write", [["SET", "a", ["x", 5000], ["é"]], "OK", 5, 6], "ok"),
        ("watched", [["WATCH", "a", ["GET", "a"], ["DEL", "b"]], ["1", [1]], 5, 6], "ok"),
        ("watched", [["WATCH", "a", ["GET", "a"], ["DEL", "b"]], ["1", None], 5, 6], "ok"),
        ("watched", [["WATCH", "a", ["GET", "a"], ["DEL", "b"]], None, 5, None], "info"),
        ("listen", {"SUBSCRIBE a": {"since": 9, "heard": [4]}, "SUBSCRIBE b": {"since": 9}}, "ok"),
    ]
    browser = table(sequential_history(write(1)))
    labels_js = (
        "return arguments[0].map(([f, value, type]) => operationLabel(f, value, type === 'ok'))"
    )
    drawing_labels = [
        ", ".join(operation_label_lines({"f": f, "value": v, "outcome": o})) for f, v, o in calls
    ]
    assert browser.execute_script(labels_js, calls) == drawing_labels


def test_filters_and_search_select_the_matching_operations(table) -> None:
    calls = [
        write(n, "fail" if n == 17 else "ok", "refused" if n == 17 else None) for n in range(40)
    ]
    browser = table(sequential_history(*calls, ("read", [2, "order-7"], "ok", None)))
    for name, typed, expected in [
        ("search", "7", ["write 7", "read order-7"]),  # "7" must not match 17
        ("search", "ORDER", ["read order-7"]),
        ("search", "refused", ["write 17"]),
        ("search", "write 39", ["write 39"]),
        ("key", "2", ["read order-7"]),
        ("key", "k2", ["read order-7"]),  # the key's name on the server
        ("outcome", "failed or unknown", ["write 17"]),
        ("type", "read", ["read order-7"]),
    ]:
        set_filter(browser, name, typed)
        assert column(browser, "what") == expected, (name, typed)
        assert f"{len(expected)} of 41 rows" in browser.page_source
        set_filter(browser, name, "")
    set_filter(browser, "slowest first", Keys.SPACE)
    assert column(browser, "what")[:2] == ["read order-7", "write 39"]


def test_filters_accept_the_words_of_the_page_and_several_words(table) -> None:
    calls = [
        ("read", [0, None], "ok", None),  # client 0 at n1
        ("read", [0, 5], "ok", None),  # client 1 at n2
        ("read", [10, None], "info", "connection reset"),  # client 2 at n1
        ("write", [10, 5], "ok", None),
        ("cas", [1000000007, [1, 2, 1]], "ok", None),
        ("cas", [1000000007, [2, 1, 2]], "ok", None),
    ]
    browser = table(sequential_history(*calls))
    expected_rows = {
        ("key", "k0"): [0, 1],
        ("key", "key 0"): [0, 1],
        ("key", "k0, q7"): [0, 1, 4, 5],
        ("key", "key 1"): [],  # not key 10
        ("client", "client 1"): [1, 4],
        ("client", "0 2"): [0, 2, 3, 5],
        ("client", "connection 2"): [2, 5],
        ("search", "GET"): [0, 1, 2],
        ("search", "set"): [3],  # not the error "connection reset"
        ("search", "nil"): [0],  # not the read without a result
        ("search", "nothing"): [0],
        ("search", "5 read"): [1],
        ("search", "key 10 unknown"): [2],
        ("search", "connection reset"): [2],
        ("search", "q7 n2"): [5],
        ("search", "cas 1 to 2"): [4],
        ("search", "client 0 at n1: GET k0 → nil"): [0],
        ("search", "SET k10 5 → OK"): [3],
        ("search", "GET write"): [],
    }
    starts = column(browser, "at")
    for (name, typed), rows in expected_rows.items():
        browser.execute_script("location.hash = arguments[0]", urlencode({name: typed}))
        wait_for_table(browser)
        assert column(browser, "at") == [starts[row] for row in rows], (name, typed)
    count = browser.find_element(By.CLASS_NAME, "table-count").text
    assert count == "0 of 6 rows, of the kinds of operation that can send GET"


def test_a_command_finds_only_the_transactions_that_send_it() -> None:
    record = replace(RECORD, spec=Spec(workload="list-append"))
    read, append = ["r", 1, [2]], ["append", 1, 2]
    transactions = [("txn", [0, steps], "ok", None) for steps in ([read], [append], [append, read])]
    table = Recorded(sequential_history(*transactions)).table
    words = command_words(table, CommandLabels(record))
    assert {form: {"LRANGE", "RPUSH"} & set(its) for form, its in words.items()} == {
        "0 txn r": {"LRANGE"},
        "0 txn append": {"RPUSH"},
        "0 txn append r": {"LRANGE", "RPUSH"},
    }


def test_the_keyboard_reaches_the_end_of_a_long_table(table) -> None:
    browser = table(sequential_history(*[write(n) for n in range(3000)]))
    grid = browser.find_element(By.CLASS_NAME, "table-grid")
    assert grid.get_dom_attribute("aria-rowcount") == "3001"
    assert len(column(browser, "what")) < 50
    grid.send_keys(Keys.END, Keys.ARROW_UP)
    wait_for_table(browser)
    assert column(browser, "what")[-1] == "write 2999"
    marked = browser.find_element(By.CSS_SELECTOR, "[aria-selected=true]")
    assert marked.get_dom_attribute("id") == grid.get_dom_attribute("aria-activedescendant")
    assert marked.get_dom_attribute("aria-rowindex") == "3000"
    grid.send_keys(Keys.ENTER)
    wait_for_table(browser)
    details = browser.find_element(By.CLASS_NAME, "table-details").text
    assert "line 5997 of history.jsonl" in details
    assert "key\n1\nkey on the server\nh:k1" in details


def test_the_type_filter_matches_the_whole_name(table) -> None:
    browser = table(
        sequential_history(*[(f, [1, [1, 2]], "info", None) for f in ("cas", "cas-watch")])
    )
    set_filter(browser, "type", "cas-watch")
    assert column(browser, "kind") == ["cas-watch"]


def test_a_jump_marks_the_operation(table) -> None:
    browser = table(sequential_history(*[write(n) for n in range(3000)]))
    set_filter(browser, "search", "5")
    browser.execute_script("emit('jump', {index: 4000})")
    wait_for_table(browser)
    marked = browser.find_element(By.CSS_SELECTOR, "[aria-selected=true] .what")
    assert marked.text == "write 2000"
    browser.execute_script("emit('jump', {time: 0})")
    wait_for_table(browser)
    assert browser.find_element(By.CSS_SELECTOR, "[aria-selected=true] .what").text == "write 0"


def test_time_columns_handle_decreasing_timestamps_and_long_gaps() -> None:
    times = [(5, 4), (3, 9), (10**10, 10**10 + 7)]  # in µs
    ops = History()
    for process, (call, end) in enumerate(times):
        ops.append(Op(len(ops), call * 1000, "invoke", process, "write", [1, 1]))
        ops.append(Op(len(ops), end * 1000, "ok", process, "write", [1, 1]))
    columns = pack_columns(ops).columns
    call, took = (zlib.decompress(base64.b64decode(columns[name])) for name in ("call", "took"))
    # Doubles, because JavaScript's ordinary integer arrays hold only 32 bits.
    assert list(array("d", call)) == [5, 0, 10**10 - 5]
    assert list(took) == [1, 5, 8]


def test_the_table_handles_ten_thousand_clients(table) -> None:
    ops = History(Op(n, 0, "invoke", n, "write", [1, n]) for n in range(10_000))
    browser = table(ops)
    assert column(browser, "took")[0] == "no reply"
    set_filter(browser, "client", "9876")
    assert column(browser, "what") == ["write 9876"]


@pytest.mark.parametrize("count", [0, 1])
def test_a_table_with_at_most_one_row_renders_without_errors(table, count) -> None:
    browser = table(sequential_history(*[write(n) for n in range(count)]))
    assert column(browser, "what") == ["write 0"][:count]
    assert not [each for each in browser.get_log("browser") if each["level"] == "SEVERE"]


def test_details_show_the_nearby_log_lines(table, tmp_path) -> None:
    lines = [f"7:M 23 Dec 2026 05:00:00.{500 + n} * <i>{n}</i>" for n in range(0, 400, 10)]
    logs_and_page_lines(tmp_path, n1="\n".join(lines) + "\n")
    browser = table(sequential_history(*[write(n) for n in range(20)]))
    browser.execute_script("emit('jump', {index: 30})")  # at 120 ms
    browser.find_element(By.CLASS_NAME, "table-grid").send_keys(Keys.ENTER)
    wait_for_table(browser)
    browser.find_element(By.CSS_SELECTOR, ".table-details summary").click()
    wait_for_table(browser)
    text = browser.find_element(By.CLASS_NAME, "table-logs").text
    assert text.startswith(f"−80.0 ms n1\n{lines[4]}\n")
    assert f"\n+0.0 ms n1\n{lines[12]}\n" in text

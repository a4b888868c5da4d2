"""Tests parsing and preprocessing of the histories that Jepsen prints and logs."""

from pathlib import Path

import pytest

from harness.cli import run_command
from harness.errors import HistoryError
from harness.formats import FORMATS, format_of
from harness.history import History

INVALID_HISTORY = (
    "0\t:invoke\t:write\t1\n"
    "0\t:ok\t:write\t1\n"
    ":nemesis\t:info\t:start\tnil\n"
    "1\t:invoke\t:write\t2\n"
    "1\t:info\t:write\t2\tjava.net.SocketTimeoutException: Read timed out {\n"
    "\tat java.base/sun.nio.ch (Unknown Source)\n"
    "2\t:invoke\t:read\tnil\n"
    "2\t:ok\t:read\tnil\n"
    "2\t:invoke\t:read\tnil\n"
    "2\t:ok\t:read\t3\n"
)
LINE_TEMPLATES = {
    "printed": "{}",
    "with spaces": "{}",
    "old log": "INFO  jepsen.util - {}",
    "log": "2024-05-17 09:30:00,250{{GMT}}\tINFO\t[jepsen worker 0] jepsen.util: {}",
    "log with brackets": "INFO [2024-05-17 09:30:00,250] jepsen worker 0 - jepsen.util {}",
}
UNRELATED_LOG_LINES = (
    "2024-05-17 09:30:00,250{GMT}\tINFO\t[main] jepsen.core: Running test {:name etcd}\n"
    "INFO [2024-05-17 09:30:00,251] jepsen node n1 - jepsen.os.debian n1 Installing #{curl}\n"
    "java.lang.RuntimeException: :invoke\n"
)


@pytest.mark.parametrize("form", LINE_TEMPLATES)
def test_printed_history_is_checked(tmp_path: Path, form: str) -> None:
    text = "".join(
        f"{LINE_TEMPLATES[form].format(line)}\n" for line in INVALID_HISTORY.splitlines()
    )
    is_log = "log" in form
    if form == "with spaces":
        text = text.replace("\t", "  ")
    if is_log:
        text = UNRELATED_LOG_LINES + text.replace(
            ":write\t2\n", f":write\t2\n{UNRELATED_LOG_LINES}"
        )
    path = tmp_path / ("jepsen.log" if is_log else "history.txt")
    path.write_text(text)
    check = ["check", "--model", "register"]
    assert run_command([*check, str(path)]) == 1
    path.write_text(text.replace(":read\t3", ":read\t2").replace(":read  3", ":read  2"))
    # The read of nil is a violation only if nil counts as a value.
    assert run_command([*check, str(path)]) == (1 if form == "old log" else 2)
    assert run_command([*check, "--assume", "nil-is-unknown", str(path)]) == 0
    assert run_command([*check, "--nil-is-a-value", str(path)]) == 1


def test_a_non_operation_line_in_history_txt_is_an_error(tmp_path: Path) -> None:
    path = tmp_path / "history.txt"
    path.write_text("0\t:invoke\t:write\t1\n0\t:o")
    with pytest.raises(
        HistoryError, match="txt:2: expected an operation in the format of Jepsen's"
    ):
        format_of(path, None).read(path, False, False)


def read_operations(path: Path) -> History:
    history, _ = format_of(path, None).read(path, False, False)
    return history


def write_queue_history(tmp_path: Path, *lines: tuple[int, str, str, str]) -> Path:
    path = tmp_path / "queue.edn"
    path.write_text(
        "\n".join(
            f"{{:process {process} :type :{kind} :f :{f} :value {value}}}"
            for process, kind, f, value in lines
        )
    )
    return path


ENQUEUED = [(0, kind, "enqueue", value) for value in "12" for kind in ("invoke", "ok")]


@pytest.mark.parametrize(("taken", "code"), [("[1 2]", 0), ("[1]", 1), ("[2 1]", 1), ("[1 3]", 1)])
def test_a_drain_dequeues_each_element(tmp_path: Path, taken: str, code: int) -> None:
    path = write_queue_history(
        tmp_path, *ENQUEUED, (1, "invoke", "drain", "nil"), (1, "ok", "drain", taken)
    )
    assert run_command(["check", "--model", "fifo-queue", str(path)]) == code
    assert {op.f for op in read_operations(path)} == {"enqueue", "dequeue"}


def test_a_concurrent_drain_may_take_its_elements_at_any_time(tmp_path: Path) -> None:
    dequeue = (0, "invoke", "dequeue", "nil"), (0, "ok", "dequeue", "2")
    path = write_queue_history(
        tmp_path, *ENQUEUED, (1, "invoke", "drain", "nil"), *dequeue, (1, "ok", "drain", "[1]")
    )
    assert run_command(["check", "--model", "fifo-queue", str(path)]) == 0


@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize(
    ("model", "insertion"),
    [
        ("fifo-queue", "enqueue"),
        ("unordered-queue", "enqueue"),
        ("stack", "push"),
        ("priority-queue", "insert"),
    ],
)
def test_a_completed_drain_finds_the_queue_empty(
    tmp_path: Path, model: str, insertion: str, overlaps: bool
) -> None:
    first, late = ([(0, kind, insertion, value) for kind in ("invoke", "ok")] for value in "12")
    before = [*first, (1, "invoke", "drain", "nil"), *(late if overlaps else ())]
    for outcome, taken, is_lost in ("ok", "[]", True), ("ok", "[1]", False), ("fail", "[]", False):
        path = write_queue_history(tmp_path, *before, (1, outcome, "drain", taken))
        code = run_command(["check", "--model", model, str(path)])
        # After a failed drain, no operation has observed the queue.
        assert code in ((0, 2) if outcome == "fail" else (int(is_lost),))


def test_a_drain_of_unknown_outcome_is_an_error(tmp_path: Path) -> None:
    path = write_queue_history(
        tmp_path, *ENQUEUED, (1, "invoke", "drain", "nil"), (1, "info", "drain", "nil")
    )
    with pytest.raises(
        HistoryError, match="edn:6: a drain operation must return the list of elements"
    ):
        read_operations(path)


COMMITTED = (
    "{:type :ok, :process 1, :value [[:r 0 nil] [:w 0 1]]}\n"
    "{:type :ok, :process 2, :value [[:w 0 2]]}\n"
    "{:type :ok, :process 3, :value [[:r 0 1]]}\n"
)


def test_transactions_without_invocations_have_no_real_time_order(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.edn"
    path.write_text(COMMITTED)
    assert run_command(["check", "--model", "serializable", str(path)]) == 0
    assert run_command(["check", "--model", "strict-serializable", str(path)]) == 254
    assert "needs the real-time order" in capsys.readouterr().err
    path.write_text(COMMITTED.replace("[:w 0 2]", "[:r 0 nil] [:w 0 2]"))
    assert run_command(["check", "--model", "serializable", str(path)]) == 1


def test_a_completion_must_match_its_invocation(tmp_path: Path) -> None:
    path = tmp_path / "a.edn"
    path.write_text(
        "{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok :f :write :value 1}"
    )
    with pytest.raises(HistoryError, match="edn:2: process 0 completes write, but at line 1 it"):
        read_operations(path)
    path.write_text(
        "{:process 0 :type :invoke :f :txn :value [[:r 1 nil]]}\n"
        "{:process 0 :type :ok :f :txn :value [[:r 2 1]]}"
    )
    with pytest.raises(HistoryError, match=r"a.edn:2: .* \[r, 2, 1\] instead of \[r, 1, nil\]"):
        read_operations(path)


def test_write_that_completes_with_a_different_value_is_doubtful(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.edn"
    path.write_text(
        "{:process 0 :type :invoke :f :write :value 6}\n{:process 0 :type :ok :f :write :value 7}\n"
        "{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok :f :read :value 7}\n"
    )
    assert run_command(["check", "--model", "register", str(path)]) == 2
    output = capsys.readouterr()
    assert "a.edn:2: write completed with 7 instead of 6; pass --assume" in output.err + output.out


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("history", INVALID_HISTORY),
        ("a.txt", '{:process 0, :type :invoke, :f :get, :key "k", :value nil}'),
        ("b.txt", "r(1,2,3,4)\n"),
        ("c.txt", "w 1 2\nr 1 2\n-----\n"),
        ("d.txt", "[{:type :invoke, :process 0}]"),
        ("e.out", '[\n {"process": 0, "type": "invoke"}]'),
        ("f.history", f"{UNRELATED_LOG_LINES}{LINE_TEMPLATES['log'].format(INVALID_HISTORY)}"),
    ],
)
def test_format_is_detected_from_content_if_the_extension_is_ambiguous(
    tmp_path: Path, name: str, text: str
) -> None:
    path = tmp_path / name
    path.write_text(text)
    expected = {
        "history": "jepsen-txt",
        "a.txt": "kv",
        "b.txt": "plume",
        "c.txt": "awdit",
        "d.txt": "edn",
        "e.out": "json",
        "f.history": "jepsen-log",
    }
    assert format_of(path, None) == FORMATS[expected[name]]


@pytest.mark.parametrize(
    "changed",
    [
        ('"process": 0', '"process": 0.0'),
        ('"process": 0', '"process": "0"'),
        ('"type": "ok"', '"type": "OK"'),
        ('"type": "ok"', '"type": ":ok"'),
        (', "f": "read", "value": 1', ', "value": 1'),
    ],
)
@pytest.mark.parametrize("suffix", ["json", "jsonl"])
def test_json_variants_of_other_programs_are_accepted(
    tmp_path: Path, changed: tuple[str, str], suffix: str
) -> None:
    text = "\n".join(
        f'{{"process": {process}, "type": "{kind}", "f": "{f}", "value": {value}}}'
        for process, f, invoked_value, value in (
            (0, "write", 1, 1),
            (1, "write", 2, 2),
            (0, "read", "null", 1),
        )
        for kind, value in (("invoke", invoked_value), ("ok", value))
    )
    path = tmp_path / f"a.{suffix}"
    path.write_text(text.replace(*changed, 3))
    assert run_command(["check", "--model", "register", str(path)]) == 1
    path.write_text(text.replace('"read", "value": 1', '"read", "value": 2').replace(*changed, 3))
    assert run_command(["check", "--model", "register", str(path)]) == 0


def test_string_timestamps_are_parsed(tmp_path: Path) -> None:
    path = tmp_path / "a.json"
    line = '{{"process": {0}, "type": "invoke", "f": "read", "time": {1}}}\n'
    for first_time, second_time, expected in (
        ('"10"', '"20"', [10, 20]),
        ("0.25", "1", [250_000_000, 1_000_000_000]),
        (
            '"2024-05-17T09:30:00.000000001Z"',
            '"2024-05-17 11:30:00,000000003+02:00"',
            [1715938200000000001, 1715938200000000003],
        ),
        ('"soon"', '"later"', [0, 1]),
    ):
        path.write_text(line.format(0, first_time) + line.format(1, second_time))
        assert [op.time for op in read_operations(path)] == expected


def test_carriage_return_line_endings_are_accepted(tmp_path: Path) -> None:
    path = tmp_path / "history.txt"
    path.write_text(INVALID_HISTORY.replace("\n", "\r"))
    assert run_command(["check", "--model", "register", str(path)]) == 1


def test_a_json_array_in_a_jsonl_file_is_accepted(tmp_path: Path) -> None:
    path = tmp_path / "a.jsonl"
    path.write_text('[\n{"type": "invoke", "process": 0, "f": "read"}\n]')
    assert len(read_operations(path)) == 1


def test_a_file_in_a_windows_code_page_is_refused_with_the_line_and_the_remedy(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.edn"
    path.write_bytes('{:type :invoke, :process 0}\n{:f :read, :value "Zoë"}'.encode("cp1252"))
    assert run_command(["check", "--model", "register", str(path)]) == 254
    output = capsys.readouterr().err
    assert "line 2 is not valid UTF-8" in output
    assert "save the file with UTF-8 encoding" in output

"""The library and `export` read what `check` reads, and every reader has a size limit."""

import gzip
from compression import zstd
from pathlib import Path

import pytest

import harness
from harness.checkers.history_files import whole_files
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.cli import run_command
from harness.errors import HistoryError, UsageError
from harness.formats.layout import ReaderOptions
from harness.formats.text import check_line_lengths
from harness.history import compressed
from harness.history.compressed import read_decompressed
from harness.inputs.files import MAX_JSON_ITEMS, TooLarge, parse_toml, read_bounded

FILES = {
    "keys.csv": "client,op,key,value,start,end\na,put,x,1,0,1\na,put,y,2,2,3\nb,get,x,SEEN,4,5\n",
    "list.edn": "[{:type :invoke :process 0 :f :write :value 1} {:type :ok :process 0 :f :write "
    ":value 1} {:type :invoke :process 0 :f :read} {:type :ok :process 0 :f :read :value SEEN}]",
}
COMPRESSORS = {"gz": gzip.compress, "zst": zstd.compress}


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("seen", [1, 2])
def test_the_library_checks_files_of_other_tools(tmp_path: Path, name: str, seen: int) -> None:
    (tmp_path / name).write_text(FILES[name].replace("SEEN", str(seen)))
    history, _ = harness.read_history(tmp_path / name)
    register = harness.load("harness.models", "register")
    assert harness.check_linearizable(history, register()).valid is (seen == 1)


def test_export_gets_the_same_events_from_both_readers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, how = tmp_path / "h.csv", ReaderOptions(True, False)
    rows = (f"{i % 3},put,k{i % 5},{i},{10 * i},{10 * i + 15}\n" for i in range(1500))
    path.write_text("client,op,key,value,start,end\n" + "".join(rows))
    scanned = whole_files.read_whole_file(path, how).history
    monkeypatch.setattr(whole_files, "MIN_SCANNED_RECORD_BYTES", 1 << 30)
    assert scanned == whole_files.read_whole_file(path, how).history


@pytest.mark.parametrize("suffix", COMPRESSORS)
def test_a_long_line_is_refused_before_the_rest_is_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, suffix: str
) -> None:
    monkeypatch.setattr(compressed, "MAX_LINE_BYTES", 1 << 20)
    path = tmp_path / f"h.csv.{suffix}"
    path.write_bytes(COMPRESSORS[suffix](b"a\n" + b"a" * (3 << 20))[:-1])
    with pytest.raises(HistoryError, match=":2: the line is longer than the limit of 1 MB"):
        read_decompressed(path)


def test_the_history_of_a_run_may_have_longer_lines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compressed, "MAX_LINE_BYTES", 100)
    path, data = tmp_path / "history.jsonl", b"a\n" * 200 + b"a" * 101 + b"\n"
    path.write_bytes(data)
    check_line_lengths(path, data[1:-2])
    with pytest.raises(HistoryError, match=":201: the line is longer"):
        check_line_lengths(path, data)
    (tmp_path / "test.json").touch()
    check_line_lengths(path, read_decompressed(path))


def test_every_zstandard_frame_is_read_and_must_be_intact(tmp_path: Path) -> None:
    path, frames = tmp_path / "h.zst", zstd.compress(b"a\n") + zstd.compress(b"b\n")
    path.write_bytes(frames)
    assert read_decompressed(path) == b"a\nb\n"
    for damaged in (frames[:-1], frames + b"other text", b"other text"):
        path.write_bytes(damaged)
        with pytest.raises(HistoryError, match="cannot read"):
            read_decompressed(path)


@pytest.mark.parametrize("suffix", COMPRESSORS)
def test_the_memory_budget_limits_decompression(tmp_path: Path, suffix: str) -> None:
    path = tmp_path / f"h.csv.{suffix}"
    path.write_bytes(COMPRESSORS[suffix](FILES["keys.csv"].encode() * 30_000))
    with pytest.raises(UsageError, match="larger than the limit of 1 MB"):
        check_file(path, HistoryFileOptions(model="register", memory_mb=1))


def test_an_endless_file_is_refused() -> None:
    with pytest.raises(TooLarge, match="limit of 8 MB"):
        read_bounded("/dev/zero")


@pytest.mark.parametrize("template", ["{} = 1", "[{}]", "x = {{b = 1, {} = 1}}"])
@pytest.mark.parametrize("part", ["a", " 'a' ", '"a"'])
def test_a_deep_key_is_refused_before_parsing(template: str, part: str) -> None:
    assert parse_toml(template.format(".".join([part] * 50)))
    with pytest.raises(ValueError, match="nested more than 100"):
        parse_toml(template.format(".".join([part] * 30_000)))


@pytest.mark.parametrize(
    "command",
    [
        "check --model register h.csv --baseline",
        "matrix --file",
        "run --env simulated --target redis-model --plan",
        "run --env simulated --target redis-model --fault-commands",
        "run --env simulated --target memorydb --acl-file",
        "run --nodes 127.0.0.1:1 --tls --tls-ca",
    ],
)
def test_the_refusal_of_a_huge_file_states_the_limit(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    command: str,
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("h.csv").write_text(FILES["keys.csv"])
    with Path("huge").open("wb") as file:
        file.truncate(300 << 20)  # sparse
    assert run_command([*command.split(), "huge"]) == 254
    assert "larger than the limit of" in capsys.readouterr().err


@pytest.mark.parametrize(
    "command",
    [
        "run --env simulated --target redis-model --plan",
        "check --model register h.csv --initial-per-key",
    ],
)
def test_a_small_file_with_too_many_values_is_refused(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    command: str,
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("h.csv").write_text(FILES["keys.csv"])
    Path("many").write_text('{"plan": [' + "{}," * (MAX_JSON_ITEMS // 2) + "{}]}")
    assert run_command([*command.split(), "many"]) == 254
    assert "limit of 10,000,000 keys and values" in capsys.readouterr().err

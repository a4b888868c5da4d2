"""`harness bench`: the load generator, the evaluation of its results, and its HTML page."""

import itertools
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace
from selenium.webdriver import Chrome

from harness.cli import run_command
from harness.environments.ports import PortReservations
from harness.native import _core
from harness.redis.bench import measure, servers
from harness.redis.bench.command import _print_comparison
from harness.redis.bench.measure import Point, Results
from harness.redis.bench.page import render
from harness.redis.bench.paper_comparison import PaperComparison, compare_with_paper
from harness.redis.binaries import VARIABLE
from tests.conftest import processes_using_folder, require_server_binary
from tests.support.conditions import wait_until
from tests.support.live_redis import Redis, redis_server
from tests.support.redis_plugin.bench_results import (
    point,
    remote_log_point,
    sample_results,
    snapshot_latencies,
)
from tests.support.runs.command_line import restore_signal_handlers


@pytest.fixture
def port(tmp_path: Path) -> Iterator[int]:
    with redis_server(tmp_path) as number:
        yield number


def command_call_count(port: int, command: str) -> int:
    redis = Redis(port)
    info = redis.call("INFO", "commandstats").decode()
    redis.close()
    lines = [line for line in info.split("\r\n") if line.startswith(f"cmdstat_{command}:")]
    return int(lines[0].split("calls=")[1].split(",")[0]) if lines else 0


@pytest.mark.real
def test_every_request_is_sent_answered_and_counted(port: int) -> None:
    for clients, percent in ((1, 100), (7, 0), (20, 80)):
        before = command_call_count(port, "get"), command_call_count(port, "set")
        began = time.monotonic()
        took_s, reads, writes, slices, errors, _ = _core.load(
            "127.0.0.1", port, clients, 0.2, percent, 100, 1000, 0.0, 1
        )
        elapsed_s = time.monotonic() - began
        after = command_call_count(port, "get"), command_call_count(port, "set")
        assert (reads[0], writes[0]) == (after[0] - before[0], after[1] - before[1])
        assert sum(count for count, _ in slices) == reads[0] + writes[0] >= clients
        assert errors == 0
        assert 0.2 <= took_s <= elapsed_s
        for count, p50, p99, p100 in (reads, writes):
            assert 0 < p50 <= p99 <= p100 if count else p100 == 0
        assert max(longest for _, longest in slices) == pytest.approx(
            max(reads[3], writes[3]), abs=0.001
        )
        if percent == 80:
            total = reads[0] + writes[0]
            assert abs(reads[0] - 0.8 * total) < 5 * (0.8 * 0.2 * total) ** 0.5  # 5 sigma


@pytest.mark.real
def test_latency_at_a_fixed_rate_includes_a_stall_of_the_server(tmp_path: Path) -> None:
    """There is no coordinated omission: latency is measured from when a request was due."""
    with redis_server(tmp_path) as port:
        redis = Redis(port)
        pid = int(redis.call("INFO", "server").split(b"process_id:")[1].split(b"\r\n")[0])
        redis.close()

        def stall() -> None:
            wait_until(lambda: command_call_count(port, "get") > 10)
            os.kill(pid, signal.SIGSTOP)
            time.sleep(0.4)
            os.kill(pid, signal.SIGCONT)

        stalling = threading.Thread(target=stall)
        stalling.start()
        began = time.monotonic()
        _, reads, writes, slices, _, _ = _core.load(
            "127.0.0.1", port, 10, 2.0, 50, 100, 100, 1000.0, 1
        )
        elapsed_ms = 1000 * (time.monotonic() - began)
        stalling.join()
    assert reads[0] + writes[0] == 2000
    assert 350 < max(reads[3], writes[3]) < elapsed_ms
    assert max(reads[2], writes[2]) > 300, "the stall must delay a fifth of the requests"
    assert sum(count == 0 for count, _ in slices) >= 6


@pytest.mark.real
def test_errors_are_counted_and_the_first_is_returned(port: int) -> None:
    redis = Redis(port)
    for i in range(10):
        redis.call("RPUSH", f"key:{i:012d}", "x")
    redis.close()
    _, reads, writes, _, errors, first = _core.load("127.0.0.1", port, 3, 0.2, 100, 10, 10, 0.0, 1)
    assert reads[0] == writes[0] == 0 < errors
    assert first == "WRONGTYPE Operation against a key holding the wrong kind of value"


@pytest.mark.real
def test_a_server_that_does_not_listen_or_shuts_down_is_an_error(tmp_path: Path) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises(RuntimeError, match="can't connect to port"):
            _core.load("127.0.0.1", unused.getsockname()[1], 1, 0.1, 0, 1, 1, 0.0, 1)
    with redis_server(tmp_path) as port:
        redis = Redis(port)

        def shut_down() -> None:
            wait_until(lambda: command_call_count(port, "set") > 10)
            redis.send("SHUTDOWN", "NOSAVE")

        shutdown_thread = threading.Thread(target=shut_down)
        shutdown_thread.start()
        with pytest.raises(RuntimeError, match=r"closed a connection|broke"):
            _core.load("127.0.0.1", port, 4, 60.0, 0, 10, 10, 0.0, 1)
        shutdown_thread.join()
        redis.close()
    with pytest.raises(ValueError, match="more than 0"):
        _core.load("127.0.0.1", 1, 0, 1.0, 0, 1, 1, 0.0, 1)


# --- comparison with the paper, and the report page


def test_results_like_those_of_the_memorydb_paper_pass_every_comparison() -> None:
    found = compare_with_paper(sample_results())
    assert len(found) == 10
    assert all(shape.holds for shape in found), [s for s in found if not s.holds]


@pytest.mark.parametrize(
    ("changed", "what"),
    [
        ({"spikes": [snapshot_latencies("memorydb", 30.0, None)]}, "off-box"),
        ({"spikes": [snapshot_latencies("redis", 3.0, 28.0)]}, "BGSAVE"),
        (
            {"away": [remote_log_point(0, 2.0, 0.1, 2.0), remote_log_point(20, 2.5, 0.1, 21.0)]},
            "one round trip",
        ),
        (
            {"away": [remote_log_point(0, 2.0, 0.1, 2.0), remote_log_point(20, 22.0, 20.0, 21.0)]},
            "does not wait for",
        ),
        (
            {"away": [remote_log_point(0, 2.0, 0.1, 2.0), remote_log_point(20, 22.0, 0.1, 0.2)]},
            "pending write waits",
        ),
        (
            {
                "points": [point("memorydb", m, 20_000, 0.05) for m in ("GET", "SET")]
                + [point("redis", m, 100_000, 0.1) for m in ("GET", "SET")]
            },
            "Reads per second",
        ),
        (
            {
                "points": [point("memorydb", m, 20_000, 0.05) for m in ("GET", "SET")]
                + [point("redis", m, 100_000, 0.1) for m in ("GET", "SET")]
            },
            "Write latency is higher",
        ),
    ],
)
def test_results_that_differ_from_the_paper_fail_the_matching_comparison(
    changed: dict[str, object], what: str
) -> None:
    found = {shape.what: shape.holds for shape in compare_with_paper(sample_results(**changed))}
    assert [holds for name, holds in found.items() if what in name] == [False]


def test_throughput_is_compared_at_the_papers_number_of_clients() -> None:
    points = [
        Point.of_rounds([replace(point(server, mix, rate, 0.05).rounds[0], clients=clients)])
        for mix in ("GET", "SET")
        for clients, rates in ((100, (900, 100)), (1000, (300, 600)))
        for server, rate in zip(("memorydb", "redis"), rates, strict=True)
    ]
    _, writes, *_ = compare_with_paper(sample_results(points=points))
    assert ("1,000 clients" in writes.what, writes.here) == (
        True,
        "300 and 600: 0.50 (0.50 to 0.50)",
    )


@pytest.mark.parametrize(
    ("rates", "measured", "agreement"),
    [
        ((70, 50, 60), "60 and 100: 0.60 (0.50 to 0.70)", "yes"),
        ((95, 50, 60), "60 and 100: 0.60 (0.50 to 0.95)", "in 2 of 3 rounds"),
        ((95, 50, 90), "90 and 100: 0.90 (0.50 to 0.95)", "in 1 of 3 rounds"),
        ((95, 99, 90), "95 and 100: 0.95 (0.90 to 0.99)", "no"),
    ],
)
def test_an_answer_needs_the_agreement_of_all_rounds(rates, measured, agreement) -> None:
    points = [
        point(server, mix, first, 0.05, *others)
        for mix in ("GET", "SET")
        for server, (first, *others) in (("memorydb", rates), ("redis", (100, 100, 100)))
    ]
    _, writes, *_ = compare_with_paper(sample_results(points=points))
    assert (writes.here, writes.agreement) == (measured, agreement)


def test_servers_take_turns_so_that_a_slowing_machine_favours_none(monkeypatch) -> None:
    calls = itertools.count()

    def run_load(port, *, seconds, **load):
        requests = 10_000 - 50 * next(calls)
        return 1.0, (requests, 1, 1, 1), (0, 0, 0, 0)

    monkeypatch.setattr(measure, "run_load", run_load)
    monkeypatch.setattr(measure, "fill", lambda *arguments: None)
    servers = [SimpleNamespace(name=name, port=0) for name in ("a", "b")]
    lines = []
    a, b, *_ = measure._measure_points(sample_results().plan, servers, 100, lines.append)
    wins = [x.rate > y.rate for x, y in zip(a.rounds, b.rounds, strict=True)]
    assert wins == [True, False, True, False, True]
    assert lines[2].endswith("8,750 /s  (7,550 to 9,950 in 5 rounds)")


def test_the_page_opens_in_a_browser_and_needs_no_network(browser: Chrome, tmp_path: Path) -> None:
    html = render(sample_results())
    assert "Redis &lt;7&gt;" in html
    assert "://" not in html.replace("http://www.w3.org", "")
    (tmp_path / "bench.html").write_text(html)
    browser.get(f"file://{tmp_path}/bench.html")
    assert browser.page_source.count("<svg") == 3 * 3 + 1 + 2
    assert "A read of a key with a pending write waits" in browser.page_source


# --- the `harness bench` command


@pytest.mark.soak
@pytest.mark.real
def test_a_small_benchmark_writes_its_results_and_page(
    tmp_path: Path, nothing_left: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require_server_binary("redis-7.0")
    for constant, seconds in (
        ("WARM_UP_S", 0.05),
        ("REMOTE_LOG_DURATION_S", 0.2),
        ("SNAPSHOT_MARGIN_S", 0.3),
    ):
        monkeypatch.setattr(measure, constant, seconds)
    code = run_command(
        [
            "bench",
            "--servers",
            "memorydb,redis",
            "--clients",
            "4",
            "--sizes",
            "100",
            "--keys",
            "2000",
            "--seconds",
            "0.1",
            "--snapshot-mb",
            "5",
            "--results",
            str(tmp_path / "r"),
        ]
    )
    assert code == 0
    (output_folder,) = (tmp_path / "r" / "bench").iterdir()
    saved = msgspec.json.decode((output_folder / "bench.json").read_bytes(), type=Results)
    assert len(saved.points) == 2 * 3
    assert all(p.rate > 0 and len(p.rounds) == measure.ROUNDS for p in saved.points)
    assert {s.server for s in saved.spikes} == {"memorydb", "redis"}
    assert [a.round_trip_ms for a in saved.away] == [0, 5, 20]
    assert saved.away[-1].writes.p50 > 20
    assert (output_folder / "bench.html").exists()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--servers", "mysql"], "unknown server 'mysql'; available: memorydb, redis, valkey"),
        (["--servers", ","], "--servers: expected at least one server name"),
        (["--clients", "1,x"], "--clients 1,x: expected positive integers such as 1,10,50"),
        (["--sizes", "0"], "--sizes 0: expected positive integers"),
    ],
)
def test_invalid_options_print_a_one_line_error(
    options: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command(["bench", *options]) == 254
    err = capsys.readouterr().err
    assert message in err
    assert err.count("\n") == 1


def start_benchmark(folder: Path, *options: str) -> subprocess.Popen[str]:
    """Start a benchmark with its data in a folder, and wait until it measures reads."""
    process = subprocess.Popen(
        [
            sys.executable,
            "-m",
            "harness",
            "bench",
            "--servers",
            "redis",
            "--clients",
            "1",
            "--sizes",
            "10",
            "--keys",
            "10",
            "--snapshot-mb",
            "0",
            "--results",
            str(folder / "r"),
            *options,
        ],
        env=os.environ | {"TMPDIR": str(folder)},
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=restore_signal_handlers,
    )
    assert process.stdout is not None
    assert "10 keys" in process.stdout.readline()
    (listener,) = [p for p in processes_using_folder(folder) if "redis-server" in p]
    wait_until(lambda: command_call_count(int(listener.rpartition(":")[2].split()[0]), "get"))
    return process


@pytest.mark.real
@pytest.mark.parametrize("sent", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_stops_the_benchmark_promptly_and_cleans_up(
    nothing_left: Path, sent: signal.Signals
) -> None:
    process = start_benchmark(nothing_left, "--seconds", "60")
    process.send_signal(sent)
    # Without the signal, each of the benchmark's several measurements would run for 60 s.
    _, err = process.communicate(timeout=60)
    assert (process.returncode, err.strip()) == (130, "harness: interrupted")
    assert not list(nothing_left.glob("harness-bench-*"))


@pytest.mark.real
def test_a_server_crash_prints_a_one_line_error(nothing_left: Path) -> None:
    process = start_benchmark(nothing_left, "--seconds", "60")
    (server_process,) = [p for p in processes_using_folder(nothing_left) if "redis-server" in p]
    os.kill(int(server_process.split()[0]), signal.SIGKILL)
    _, err = process.communicate(timeout=60)
    assert process.returncode == 255
    assert err.startswith("harness: the load generator for port ")
    assert err.count("\n") == 1


def test_the_terminal_shows_the_papers_figures_and_a_stand_in(monkeypatch, capsys) -> None:
    monkeypatch.delenv(VARIABLE["redis"], raising=False)
    row = PaperComparison("Peak writes", "0.62", "0.50", holds=True)
    monkeypatch.setattr("harness.redis.bench.command.compare_with_paper", lambda results: [row])
    _print_comparison(Results(plan=None, machine="", versions={"redis": "Valkey 9.1.0"}))
    out = " ".join(capsys.readouterr().out.split())
    assert "property paper measured agrees Peak writes 0.62 0.50 yes" in out
    assert "Valkey 9.1.0 stands in for Redis" in out
    assert "--binary" not in out


def test_the_piped_comparison_fits_100_columns_and_loses_no_word(monkeypatch, capsys) -> None:
    monkeypatch.delenv(VARIABLE["redis"], raising=False)
    points = sample_results().points
    valkey = [point("valkey", p.mix, p.rate, 0.1) for p in points if p.server == "redis"]
    results = sample_results(points=[*points, *valkey], versions={"redis": "Valkey 9.1.0"})
    _print_comparison(results)
    out = capsys.readouterr().out
    assert max(map(len, out.splitlines())) <= 100
    for row in compare_with_paper(results):
        assert {*row.paper.split(), *row.here.split()} <= {*out.split()}


@pytest.mark.real
def test_the_port_of_a_server_stays_reserved_while_it_is_down(tmp_path: Path) -> None:
    require_server_binary("redis-7.0")
    with servers.running(["redis"], tmp_path) as (server,):
        server.processes[0].kill()
        server.processes[0].wait()
        with pytest.raises(OSError, match="in use"):
            PortReservations().take(server.port)

"""The pages of `harness serve`."""

import html
import io
import json
import os
import re
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from starlette.testclient import TestClient

from harness.results.listing import Entry
from harness.serve.app import application
from harness.serve.index import Index, entry
from harness.serve.runs import Query, list_page
from harness.serve.search import SearchResult, search_histories
from tests.support.exploration import amount
from tests.support.runs.samples import XSS_PAYLOAD, write_fake_run


@pytest.fixture
def results(tmp_path: Path) -> Path:
    folder = tmp_path / "results"
    write_fake_run(folder, "run01")
    write_fake_run(folder, "run02", valid=False, why=f"lost {XSS_PAYLOAD}", workload="queue")
    running = write_fake_run(folder, "run03", valid=None, target="valkey")
    (running / "history.jsonl").write_text('{"index":41,"time":3000000000}\n{"ind')
    odd = {"valid": True, "why": "", "claims": {"loss": {"valid": True, "evidence": []}}}
    (write_fake_run(folder, "run00") / "results.json").write_text(json.dumps(odd))
    (tmp_path / "secret").write_text("secret")
    (folder / "link").symlink_to(tmp_path / "secret")
    return folder


@pytest.fixture
def client(results: Path) -> TestClient:
    return TestClient(application(results, ["127.0.0.1"]), base_url="http://127.0.0.1")


def test_runs_are_listed_searched_filtered_and_sorted(client: TestClient) -> None:
    page = client.get("/").text
    assert "<h1>4 runs</h1>" in page
    assert page.index("run03") < page.index("run01"), "the newest first"
    assert "3 s, 7 operations per second" in page, "the run in progress"
    assert 'http-equiv="refresh"' in page
    assert "<h1>1 of 4 runs</h1>" in client.get("/?verdict=invalid").text
    assert "<h1>1 of 4 runs</h1>" in client.get("/?q=LOST").text
    assert "<h1>2 of 4 runs</h1>" in client.get("/?since=2026-01-01T00:00:02").text
    reversed_page = client.get("/?sort=-started").text
    assert reversed_page.index("run01") < reversed_page.index("run03")
    assert (
        'aria-sort="ascending"><a class="list-sort" href="/?sort=started">started' in reversed_page
    )
    assert client.get("/?sort=nonsense&page=x").status_code == 200
    assert "run03" in client.get("/?page=0").text
    assert "run03" not in client.get("/?page=1").text, "there is one page"
    assert client.get(f"/?page={'9' * 5000}").status_code == 200


def test_runs_with_the_same_failure_share_a_line(results: Path, client: TestClient) -> None:
    for i in range(60):
        write_fake_run(results, f"run{i + 10}", valid=False, why=f"lost {i}", workload="queue")
    page = client.get("/").text
    assert page.count("<tbody") == 4, "64 runs form 4 groups"
    assert "and 60 more with the same failure" in page
    assert page.count('name="run"') == 53, "an expanded group lists a limited number of runs"
    assert client.get("/?like=redis+queue%3A+set").text.count("<tbody") == 61


def test_runs_can_be_shown_as_a_grid(client: TestClient) -> None:
    page = client.get("/?view=grid&target=redis").text
    assert page.count('<th scope="row"') == 2, "sets and queues"
    assert page.count('aria-label="seed 1: valid"') == 2
    assert 'href="/runs/redis-queue-kill/run02/report.html"' in page


def test_keys_and_values_are_found_in_histories(results: Path, client: TestClient) -> None:
    """Times, indices and node names are not searched."""
    line = (
        '{"index":17,"time":18,"type":"ok","process":0,"f":"x","value":["a\\"b",%s],"node":"n"}\n'
    )
    for name, value in ("run04", 7), ("run05", 17):
        (write_fake_run(results, name) / "history.jsonl").write_text(line % value)

    def matching_runs(text: str) -> list[str]:
        page = client.get("/", params={"q": text, "in": "histories"}).text
        return sorted(re.findall(r'href="/runs/redis-set-kill/(\w+)/report.html#\w+=', page))

    assert matching_runs("7") == ["run04"]
    assert matching_runs("17") == ["run05"]
    assert matching_runs('a"b') == ["run04", "run05"]
    assert not matching_runs("18")
    assert not matching_runs("n")
    page = client.get("/?q=a%22b").text
    assert "searched 6 of 6 runs" in page, "histories are searched if no listed run matches"


@pytest.mark.parametrize(
    ("text", "filters"),
    [
        ("q7", "key=q7"),
        ("1000000007", "key=q7"),
        ("k0", "key=0"),
        ("key 0", "key=0"),
        ("4/1", "key=4%2F1"),
        ("user:1", "key=user%3A1"),
        ("42", "search=42"),
        ("4", "search=4"),
        ("k4", "key=4"),
        ("42 q7", "key=q7&search=42"),
        (" redis  q7", "key=q7"),
        ("4/2", None),
        ("k42", None),
        ("k0 42", None),
        ("valkey q7", None),
    ],
)
def test_a_found_key_or_value_opens_the_report_with_its_filter(
    results: Path, client: TestClient, text: str, filters: str | None
) -> None:
    values = [[10**9 + 7, 42], [0, 4], [4, [["r", 1, [2]]]], ["user:1", "x"]]
    ops = [
        {"index": 0, "time": 0, "type": "ok", "process": 0, "f": "x", "value": v} for v in values
    ]
    history = results / "redis-set-kill" / "run01" / "history.jsonl"
    history.write_bytes(msgspec.json.Encoder().encode_lines(ops))
    links = re.findall(r'/(\w+)/report.html#?([^"]*)"', client.get("/", params={"q": text}).text)
    assert [(run, html.unescape(each)) for run, each in links] == [("run01", filters)] * bool(
        filters
    )


def listed_run(path: str, **fields: object) -> Entry:
    usual = {"test": "", "target": "memorydb", "version": "", "workload": "set", "started": ""}
    usual |= {"path": path, "nemesis": "kill,failover", "seed": 12, "verdict": "valid"}
    return msgspec.convert(usual | fields, Entry)


LISTED_RUNS = [
    listed_run("valid", why="no lost writes; 3 operations failed", is_simulated=True),
    listed_run(
        "invalid",
        verdict="invalid",
        workload="register",
        bug="reply-before-commit",
        failed=["linearizable"],
        why="a write with an unknown outcome vanished",
    ),
    listed_run("unknown", verdict="unknown", target="sentinel", seed=1),
    listed_run("gate", label="failed", tone="invalid", gate="failed", has_failed_gate=True),
    listed_run("dead", verdict="running", variant="lease-ms=500", nemesis="none"),
]


@pytest.mark.parametrize(
    ("parameter", "text", "expected"),
    [
        ("q", "valid", "valid"),
        ("q", "INVALID", "invalid"),
        ("q", "unknown", "unknown"),
        ("q", "fail", "invalid gate"),
        ("q", "failed", "invalid gate"),
        ("q", "gate failed", "gate"),
        ("q", "gate passed", ""),
        ("q", "no verdict", "dead"),
        ("q", "running", ""),
        ("q", "register memorydb", "invalid"),
        ("q", "memorydb kill", "valid invalid gate"),
        ("q", "reply-before-commit", "invalid"),
        ("q", "linearizable", "invalid"),
        ("q", " sentinel", "unknown"),
        ("q", "seed 1", "unknown"),
        ("q", "lease-ms=500", "dead"),
        ("q", "simulator", "valid"),
        ("q", "an unknown outcome", "invalid"),
        ("verdict", "valid", "valid"),
        ("verdict", "failed", "invalid gate"),
        ("verdict", "no verdict", "dead"),
    ],
)
def test_the_words_of_the_list_find_their_runs(
    tmp_path: Path, parameter: str, text: str, expected: str
) -> None:
    page = list_page(tmp_path, LISTED_RUNS, Query({parameter: text}))
    assert [run.path for line in page.lines for run in line.runs] == expected.split()


def test_a_dead_run_has_no_verdict_on_every_page(results: Path, client: TestClient) -> None:
    dead = results / "valkey-set-kill" / "run03"
    pages = ["/", "/?view=grid", "/compare?run=valkey-set-kill/run03&run=redis-set-kill/run01"]

    def states() -> list[set[str]]:
        texts = (client.get(page).text.partition("<main>")[2].split("</main>")[0] for page in pages)
        return [set(re.findall(r'(?:>|: )(running|no verdict)[<"]', text)) for text in texts]

    assert states() == [{"running"}] * 3
    for file in dead.iterdir():
        os.utime(file, (0, 0))
    assert states() == [{"no verdict"}] * 3


def test_too_few_runs_to_compare_lead_back_to_the_same_list(client: TestClient) -> None:
    page = client.get("/compare?target=redis&run=redis-set-kill/run01").text
    assert "Select at least two runs" in page
    assert "<h1>3 of 4 runs</h1>" in page
    assert page.count('aria-label="compare" checked') == 1
    assert "no longer in the results folder" in client.get("/compare?run=a&run=b").text


def test_an_unfinished_matrix_leads_to_its_runs(results: Path, client: TestClient) -> None:
    write_fake_run(results / "matrix" / "1", "run09")
    (results / "matrix" / "1" / "matrix.json").touch()
    assert 'href="/runs/matrix/1/index.html"' in client.get("/").text
    assert "<h1>1 of 5 runs</h1>" in client.get("/runs/matrix/1/index.html").text


@pytest.mark.parametrize(
    "name", ["logs/n1/x.html", "logs/n1/x.svg", "disks/n1/report.html", "x.html", "x.xhtml"]
)
def test_logs_and_disk_files_are_sent_as_text(results: Path, client: TestClient, name: str) -> None:
    file = results / "redis-set-kill" / "run01" / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(XSS_PAYLOAD)
    (file.parent / "test.json").touch()
    response = client.get(f"/runs/{file.relative_to(results)}")
    assert response.text == XSS_PAYLOAD
    assert response.headers["content-type"].startswith("text/plain")


def test_a_run_that_links_to_outside_files_is_not_shown(results: Path, client: TestClient) -> None:
    run = write_fake_run(results, "run04", valid=None)
    (run / "history.jsonl").symlink_to(results.parent / "secret")
    (results / "page.html").symlink_to(results.parent / "secret")
    assert "run04" not in client.get("/").text
    for path in ("/live/redis-set-kill/run04?since=0", "/runs/page.html"):
        assert client.get(path).status_code == 404


def test_a_search_reports_how_many_histories_it_covered(results: Path) -> None:
    runs = Index(results).entries()
    assert search_histories(results, runs, ["7"], seconds=-1) == SearchResult({}, 0, 4)


def test_stored_content_cannot_run_scripts(client: TestClient) -> None:
    listed = client.get("/")
    assert XSS_PAYLOAD not in listed.text
    report = client.get("/runs/redis-set-kill/run01/report.html")
    assert XSS_PAYLOAD in report.text
    for response in (listed, report):
        assert response.headers["content-security-policy"].startswith("default-src 'none'")


@pytest.mark.parametrize(
    "path",
    [
        "/runs/../secret",
        "/runs/%2e%2e/secret",
        "/runs/link",
        "/runs//etc/passwd",
        "/zip/link",
        "/zip/../secret",
        "/live/../results",
        "/live/%2e%2e/other",
        "/live/away",
        "/live/%00",
    ],
)
def test_paths_outside_the_results_are_refused(
    client: TestClient, results: Path, path: str
) -> None:
    write_fake_run(results.parent / "other", "run01")
    (results / "away").symlink_to(results.parent / "other" / "redis-set-kill" / "run01")
    assert client.get(path).status_code == 404


def test_requests_for_other_hosts_are_refused(client: TestClient) -> None:
    assert client.get("/", headers={"host": "evil.example"}).status_code == 400


def test_runs_are_compared_and_downloaded(client: TestClient) -> None:
    runs = ["redis-queue-kill/run02", "redis-set-kill/run01"]
    page = client.get("/compare", params={"run": runs}).text
    assert "valid 1 of 1 -&gt; 0 of 1; 1 invalid; set now fails" in page
    assert client.get("/compare", params={"run": runs[::-1]}).text == page, "the oldest leads"
    archive = zipfile.ZipFile(io.BytesIO(client.get("/zip/redis-set-kill/run01").content))
    assert sorted(archive.namelist()) == [
        "run01/report.html",
        "run01/results.json",
        "run01/test.json",
    ]


def test_a_verdict_written_after_indexing_is_listed(results: Path, client: TestClient) -> None:
    assert client.get("/?verdict=valid").text.count('class="tag valid"') == 2
    done = results / "valkey-set-kill" / "run03" / "results.json"
    done.write_text(json.dumps({"valid": True, "why": "", "claims": {}}))
    assert client.get("/?verdict=valid").text.count('class="tag valid"') == 3


def test_a_run_with_a_non_ascii_name_and_a_1970_mtime_can_be_downloaded(
    results: Path, client: TestClient
) -> None:
    run = write_fake_run(results, "run04", workload="очередь")
    os.utime(run / "report.html", (0, 0))
    response = client.get("/zip/redis-очередь-kill/run04")
    assert zipfile.ZipFile(io.BytesIO(response.content)).testzip() is None


@pytest.mark.slow
def test_concurrent_requests_all_succeed(client: TestClient) -> None:
    with ThreadPoolExecutor(50) as pool:
        codes = pool.map(lambda _: client.get("/").status_code, range(amount(100, 1000)))
    assert set(codes) == {200}


def test_a_restarted_server_reads_only_new_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The cached index keeps the listing fast when there are thousands of runs."""
    for i in range(5):
        write_fake_run(tmp_path, f"run{i}", seed=i)
    Index(tmp_path).entries()
    new = write_fake_run(tmp_path, "run5", seed=5)
    read = Mock(wraps=entry)
    monkeypatch.setattr("harness.serve.index.entry", read)
    assert len(Index(tmp_path).entries()) == 6
    read.assert_called_once_with(new, tmp_path)

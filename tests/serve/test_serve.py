"""The pages of `harness serve`."""

from __future__ import annotations

import io
import json
import os
import re
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest
from starlette.testclient import TestClient

from harness.serve.app import application
from harness.serve.index import Index, entry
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
        return sorted(re.findall(r'href="/runs/redis-set-kill/(\w+)/report.html#search=', page))

    assert matching_runs("7") == ["run04"]
    assert matching_runs("17") == ["run05"]
    assert matching_runs('a"b') == ["run04", "run05"]
    assert not matching_runs("18")
    assert not matching_runs("n")
    page = client.get("/?q=a%22b").text
    assert "searched 6 of 6 runs" in page, "histories are searched if no listed run matches"


def test_a_search_reports_how_many_histories_it_covered(results: Path) -> None:
    runs = Index(results).entries()
    assert search_histories(results, runs, "7", seconds=-1) == SearchResult([], 0, 4)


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
    assert client.get("/compare", params={"run": runs[:1]}).status_code == 400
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

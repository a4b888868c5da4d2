"""The pages of runs that are in progress, were killed, or were reported by another release."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from selenium.webdriver import Chrome
from selenium.webdriver.support.ui import WebDriverWait
from starlette.testclient import TestClient

from harness import pipeline
from harness.results import Run
from harness.serve.app import application
from harness.serve.files import LINK_TO_LIST
from harness.spec import Spec
from harness.verdicts import VERDICT_NAMES
from tests.stored.make_runs import ARCHIVE
from tests.support.exploration import soak
from tests.support.runs.archives import SAMPLES, unpack_archive
from tests.support.runs.samples import XSS_PAYLOAD


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Run:
    """A finished simulated run, with its verdict and report."""
    run = Run(tmp_path_factory.mktemp("whole") / "test" / "run")
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="register",
        seed=1,
        nemesis="partition,failover",
        time_limit_s=8,
        rate=200,
    )
    pipeline.run(spec, run)
    return run


@pytest.fixture
def run(whole: Run, tmp_path: Path) -> Run:
    """The folder of a run that has just begun."""
    begun = Run(tmp_path / "test" / "run")
    begun.create()
    begun.test.write_bytes(whole.test.read_bytes())
    begun.history.touch()
    return begun


@pytest.fixture
def client(run: Run) -> TestClient:
    return TestClient(application(run.path.parents[1], ["127.0.0.1"]), base_url="http://127.0.0.1")


def fetch_update(client: TestClient, since: int) -> dict:
    return client.get(f"/live/test/run?since={since}").json()


@pytest.mark.system
def test_an_update_has_only_new_operations(client: TestClient, run: Run, whole: Run) -> None:
    """A live page's update also repeats all faults, which are few, and in-flight operations."""
    lines = whole.history.read_bytes().splitlines(keepends=True)
    ops = [msgspec.json.decode(line) for line in lines]
    assert fetch_update(client, 0)["table"]["count"] == 0
    half = len(lines) // 2
    run.history.write_bytes(b"".join(lines[:half]) + lines[half][:9])
    invoked = [op["index"] for op in ops if op["type"] == "invoke" and op["process"] != "nemesis"]
    assert fetch_update(client, 0)["table"]["count"] == sum(index < half for index in invoked)
    since = invoked[len(invoked) // 3]
    run.history.write_bytes(b"".join(lines))
    update = fetch_update(client, since)
    assert update["table"]["count"] == sum(index >= since for index in invoked)
    assert update["happened"].count('id="fault-') == sum(
        op["process"] == "nemesis" and op["type"] == "invoke" and op["f"].startswith("start-")
        for op in ops
    )
    assert (update["live"], update["judged"]) == (True, False)
    assert fetch_update(client, len(lines))["table"]["count"] == 0


@pytest.mark.system
def test_a_run_without_a_verdict_has_a_page(client: TestClient, run: Run, whole: Run) -> None:
    page = client.get("/live/test/run")
    assert str(page.url).endswith("/runs/test/run/report.html")
    assert "no operations have been recorded yet" in page.text
    run.history.write_bytes(whole.history.read_bytes())
    page = client.get("/runs/test/run/report.html")
    assert "<title>running: " in page.text
    assert "connect-src 'self'" in page.headers["content-security-policy"]
    assert client.get("/live/test/other").status_code == 404
    assert client.get("/runs/test/other/report.html").status_code == 404
    run.history.write_text("{}\n")
    assert client.get("/live/test/run?since=0").status_code == 503
    assert client.get("/runs/test/run/report.html").status_code == 404


@pytest.mark.system
def test_a_report_of_another_release_is_regenerated(
    client: TestClient, run: Run, whole: Run
) -> None:
    """The stored verdict is kept, and the file is not changed."""
    foreign = f"<title>old</title>{XSS_PAYLOAD}"
    run.report.write_text(foreign)
    results = whole.read_results()
    results.why = "as it was judged then"
    run.write_results(results)
    run.history.write_bytes(whole.history.read_bytes())
    page = client.get("/runs/test/run/report.html").text
    assert XSS_PAYLOAD not in page
    assert "as it was judged then" in page
    assert run.report.read_text() == foreign
    run.results.write_text("{}")
    assert client.get("/runs/test/run/report.html").text == foreign, "falls back to the old report"


@pytest.mark.system
def test_a_report_of_this_release_is_served_with_only_a_link_added(
    client: TestClient, run: Run, whole: Run
) -> None:
    run.report.write_bytes(whole.report.read_bytes())
    run.history.unlink()
    served = client.get("/runs/test/run/report.html").content
    assert served.replace(LINK_TO_LIST, b"") == whole.report.read_bytes() != served


@pytest.mark.system
def test_a_regenerated_report_has_the_same_content(whole: Run) -> None:
    # The embedded data is not compared: integers from results.json may become floats.
    data = '<template id="document"'
    original = whole.report.read_text()
    root = whole.path.parents[1]
    whole.report.write_text("old")
    client = TestClient(application(root, ["127.0.0.1"]), base_url="http://127.0.0.1")
    regenerated = client.get("/runs/test/run/report.html").text.replace(LINK_TO_LIST.decode(), "")
    whole.report.write_text(original)
    assert regenerated.partition(data)[0] == original.partition(data)[0]


@pytest.mark.slow
@pytest.mark.parametrize("every_run", [False, soak(True)])
def test_reports_of_all_releases_are_shown_with_their_verdicts(
    tmp_path: Path, every_run: bool
) -> None:
    root = unpack_archive(ARCHIVE, tmp_path)
    client = TestClient(application(root, ["127.0.0.1"]), base_url="http://127.0.0.1")
    by_release_and_verdict = {
        (name.split("/")[0], Run(root / name).read_results().valid): name for name in SAMPLES
    }
    for name in SAMPLES if every_run else by_release_and_verdict.values():
        before = Run(root / name).results.read_bytes()
        page = client.get(f"/runs/{name}/report.html").text
        verdict = VERDICT_NAMES[msgspec.json.decode(before)["valid"]]
        if name.startswith("d120ed1/redis-model-ttl-partition"):  # see CORRECTED_VERDICTS
            assert f"stored the verdict {verdict} for this run" in page
            verdict = "invalid"
        assert f"<title>{verdict}: " in page, name
        assert Run(root / name).results.read_bytes() == before, "the run is checked in memory"


@pytest.fixture
def address(run: Run) -> Iterator[str]:
    results = str(run.path.parents[1])
    command = [sys.executable, "-m", "harness", "serve", "--port", "0", "--results", results]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        yield server.stdout.readline().strip()
        server.terminate()


@pytest.mark.real
def test_the_page_follows_a_run_until_it_has_a_verdict(
    browser: Chrome, address: str, run: Run, whole: Run
) -> None:
    lines = whole.history.read_bytes().splitlines(keepends=True)
    third = len(lines) // 3
    run.history.write_bytes(b"".join(lines[:third]))
    browser.get(f"{address}live/test/run")
    wait = WebDriverWait(browser, 20, 0.1)

    def text_of(part: str) -> str:
        return browser.find_element("css selector", part).text

    wait.until(lambda _: text_of(".axis-range"))
    for begin, end in (third, 2 * third), (2 * third, len(lines)):
        with run.history.open("ab") as file:
            file.writelines(lines[begin:end])
        ops = [msgspec.json.decode(line) for line in lines[:end]]
        count = sum(op["type"] == "invoke" and op["process"] != "nemesis" for op in ops)
        faults = sum(op["type"] == "invoke" and op["f"].startswith("start-") for op in ops)
        seconds = ops[-1]["time"] / 1e9
        wait.until(lambda _, s=seconds: f"{s:.0f} s, " in text_of("h1"))
        wait.until(lambda _, n=count: text_of(".table-count") == f"{n:,} rows")
        last_operation_s = max(op["time"] for op in ops if op["process"] != "nemesis") / 1e9
        wait.until(lambda _, s=last_operation_s: f"to {s:.2f} s" in text_of(".axis-range"))
        assert len(browser.find_elements("css selector", "[id^=fault-]")) == faults
    run.report.write_bytes(whole.report.read_bytes())
    run.results.write_bytes(whole.results.read_bytes())
    wait.until(lambda _: browser.title.startswith("invalid"))


@pytest.mark.real
def test_a_run_found_by_a_value_opens_with_that_search(
    browser: Chrome, address: str, run: Run, whole: Run
) -> None:
    run.history.write_bytes(whole.history.read_bytes())
    run.results.write_bytes(whole.results.read_bytes())
    value = next(
        op["value"][1]
        for line in reversed(run.history.read_bytes().splitlines())
        if (op := msgspec.json.decode(line))["type"] == "invoke" and op["f"] == "write"
    )
    browser.get(f"{address}?q={value}&in=histories")
    browser.find_element("css selector", "a.tag").click()
    count = WebDriverWait(browser, 20).until(
        lambda _: browser.find_element("css selector", ".table-count").text
    )
    assert re.fullmatch(r"[\d,]+ of [\d,]+ rows", count)
    rows = browser.find_elements("css selector", ".table-body .what")
    assert all(re.search(rf"\b{value}\b", row.text) for row in rows)

"""`harness serve` used with a browser: search, filter, a run in progress, a comparison."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from selenium import webdriver
from selenium.common import WebDriverException
from selenium.webdriver.common.by import By
from selenium.webdriver.support.expected_conditions import staleness_of, url_contains
from selenium.webdriver.support.ui import Select, WebDriverWait

from tests.support.runs.samples import XSS_PAYLOAD, write_fake_run

pytestmark = [pytest.mark.real, pytest.mark.timeout(120)]


@pytest.fixture
def results(tmp_path: Path) -> Path:
    write_fake_run(tmp_path, "run01")
    write_fake_run(
        tmp_path, "run02", valid=False, why=f"element 7 was lost {XSS_PAYLOAD}", workload="queue"
    )
    write_fake_run(tmp_path, "run03", target="valkey")
    return tmp_path


@pytest.fixture
def address(results: Path) -> Iterator[str]:
    command = [sys.executable, "-m", "harness", "serve", "--port", "0", "--results", str(results)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        yield server.stdout.readline().strip()
        server.terminate()


def submit_form(browser: webdriver.Chrome, button: str) -> None:
    """Click a button and wait for the old page to unload, since `click` returns earlier."""
    pressed = browser.find_element(By.XPATH, f"//button[.='{button}']")
    pressed.click()
    # Chromium reports a node of a page that is just being replaced as an unspecific error.
    WebDriverWait(browser, 20, ignored_exceptions=[WebDriverException]).until(staleness_of(pressed))


def wait_for_rows(browser: webdriver.Chrome, count: int) -> list[str]:
    """Wait until the list has the expected number of lines, and return them."""
    script = "return [...document.querySelectorAll('tr:has(td)')].map(row => row.innerText)"
    found: list[str] = WebDriverWait(browser, 20).until(
        lambda _: len(lines := browser.execute_script(script)) == count and lines
    )
    return found


def test_runs_are_found_by_text_and_by_verdict(browser: webdriver.Chrome, address: str) -> None:
    browser.get(address)
    wait_for_rows(browser, 3)
    browser.find_element(By.NAME, "q").send_keys("LOST")
    submit_form(browser, "Show")
    (row,) = wait_for_rows(browser, 1)
    assert "redis queue" in row
    assert XSS_PAYLOAD in row, "the script is displayed as text"
    browser.find_element(By.NAME, "q").clear()
    Select(browser.find_element(By.NAME, "target")).select_by_visible_text("valkey")
    submit_form(browser, "Show")
    (row,) = wait_for_rows(browser, 1)
    assert "valkey set" in row
    browser.find_element(By.CSS_SELECTOR, "a.tag.valid").click()
    WebDriverWait(browser, 20).until(url_contains("/run03/report.html"))


def test_ticked_runs_are_compared(browser: webdriver.Chrome, address: str) -> None:
    browser.get(address)
    for box in browser.find_elements(By.NAME, "run")[1:]:
        box.click()
    submit_form(browser, "Compare the selected runs")
    WebDriverWait(browser, 20).until(url_contains("/compare"))
    listed, pooled = (
        browser.find_elements(By.CSS_SELECTOR, rows) for rows in (".list tbody tr", ".pooled tr")
    )
    assert len(listed) == 2
    assert "1 invalid; set now fails" in listed[1].text
    assert [row.text for row in pooled[1:3]] == ["run 1 1 of 1", "run 2 0 of 1"]


@pytest.mark.soak
def test_the_list_updates_while_a_run_is_in_progress(
    browser: webdriver.Chrome, address: str, results: Path
) -> None:
    """The page shows new operations, and then the verdict, without a manual reload."""
    run = subprocess.Popen(
        [
            sys.executable,
            "-m",
            "harness",
            "run",
            "--target",
            "redis-model",
            "--workload",
            "set",
            "--nodes",
            "1",
            "--rate",
            "20",
            "--time-limit",
            "600",
            "--results",
            str(results),
        ],
        stdout=subprocess.DEVNULL,
    )

    def displayed_seconds(_: object) -> str | None:
        found = re.search(r"(\d+) s, [\d,]+ operations per second", browser.page_source)
        return found and found[1]

    wait = WebDriverWait(browser, 40, 0.2)
    try:
        # Reload until the run has begun.
        first = wait.until(lambda _: browser.get(address) or displayed_seconds(browser))
        wait.until(lambda _: displayed_seconds(browser) not in (first, None))
        run.terminate()  # an interrupted run is still checked
        run.wait(60)
        wait.until(lambda _: not displayed_seconds(browser))
        assert "unknown\tredis-model set" in wait_for_rows(browser, 4)[0]
    finally:
        run.kill()
        run.wait()

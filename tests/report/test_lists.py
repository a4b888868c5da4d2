"""The table of checked history files, in a browser: sorting, searching and filtering."""

from pathlib import Path

from selenium.webdriver import Chrome, Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import Select, WebDriverWait

from harness.checkers.linearizability.checker import check
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import History, Op
from harness.history.recorded import Recorded
from harness.models.register import Register
from harness.report.history_page import CheckedHistory, shortened, write_histories


def checked_history(name: str, reads: int, wrong: bool = False) -> CheckedHistory:
    """Return a checked history of a write and some reads, the last of which may be wrong."""
    rows = [("write", 1), *[("read", 1)] * (reads - 1), ("read", 9 if wrong else 1)]
    history = History()
    for f, value in rows:
        for type in ("invoke", "ok"):
            at = len(history)
            history.append(Op(at, at * 1000, type, 0, f, value))
    return CheckedHistory(name, check(history, Register()), Recorded(history))


def write_page(folder: Path, histories: list[CheckedHistory]) -> str:
    path = folder / "all.html"
    write_histories(path, "register", histories)
    return path.as_uri()


def sample_files() -> list[CheckedHistory]:
    broken = Verdict(valid=UNKNOWN, why="/data/c.edn: not a history")
    return [
        checked_history("/data/deep/a.edn", 30),
        checked_history("/data/b.edn", 4, wrong=True),
        CheckedHistory("/data/c.edn", broken, Recorded(History()), failed=True),
        checked_history("/data/d.edn", 5),
    ]


def visible_file_names(browser: Chrome) -> list[str]:
    """Return the names of the files that are visible."""
    found = browser.find_elements(By.CSS_SELECTOR, "#histories > tbody > tr > td > details")
    return [name for each in found if (name := each.text)]


def click_heading(browser: Chrome, name: str) -> None:
    browser.find_element(By.XPATH, f"//th/button[.='{name}']").click()


def test_files_are_sorted_searched_and_filtered(browser: Chrome, tmp_path: Path) -> None:
    browser.get(write_page(tmp_path, sample_files()))
    assert visible_file_names(browser) == ["c.edn", "b.edn", "deep/a.edn", "d.edn"], (
        "worst verdict first"
    )
    click_heading(browser, "operations")
    assert visible_file_names(browser) == ["deep/a.edn", "d.edn", "b.edn", "c.edn"], (
        "most operations first"
    )
    click_heading(browser, "operations")
    assert visible_file_names(browser) == ["b.edn", "d.edn", "deep/a.edn", "c.edn"], (
        "empty cells sort last"
    )
    assert browser.find_element(By.CSS_SELECTOR, "th[aria-sort=ascending]").text == "operations"
    Select(browser.find_element(By.CSS_SELECTOR, "select")).select_by_visible_text("valid (2)")
    assert visible_file_names(browser) == ["d.edn", "deep/a.edn"]
    browser.find_element(By.CSS_SELECTOR, "[type=search]").send_keys("DEEP a.e")
    assert visible_file_names(browser) == ["deep/a.edn"]
    assert browser.find_element(By.CSS_SELECTOR, "output").text == "1 of 4"
    browser.refresh()
    assert visible_file_names(browser) == ["deep/a.edn"], "the URL keeps the filters"


def test_the_table_works_by_keyboard(browser: Chrome, tmp_path: Path) -> None:
    browser.get(write_page(tmp_path, sample_files()))
    browser.find_element(By.CSS_SELECTOR, "[type=search]").send_keys("b.edn", Keys.TAB, Keys.TAB)
    browser.switch_to.active_element.send_keys(Keys.TAB)  # the second heading
    browser.switch_to.active_element.send_keys(Keys.ENTER)
    assert browser.switch_to.active_element.text.startswith("file")
    part = browser.find_element(By.CSS_SELECTOR, "#history-2 .list-part")
    assert not part.text, "the details are hidden until the row is expanded"
    browser.find_element(By.CSS_SELECTOR, "#history-2 summary").send_keys(Keys.ENTER)
    WebDriverWait(browser, 10).until(lambda _: part.text)  # the toggle event is asynchronous
    assert "read 9" in part.text


def test_a_link_to_a_file_opens_it(browser: Chrome, tmp_path: Path) -> None:
    browser.get(f"{write_page(tmp_path, sample_files())}#history-2")
    assert browser.find_element(By.CSS_SELECTOR, "#history-2 .list-part").text


def test_a_table_of_many_files_stays_compact(browser: Chrome, tmp_path: Path) -> None:
    """Each file takes one line, and long names never make the page scroll horizontally."""
    name = "/data/{}/{}.edn"
    browser.get(
        write_page(
            tmp_path, [checked_history(name.format("long" * 40, i), 3, i > 90) for i in range(99)]
        )
    )
    height, width, viewport_width = browser.execute_script(
        "const page = document.documentElement;"
        "return [page.scrollHeight, page.scrollWidth, page.clientWidth]"
    )
    assert height < 99 * 60
    assert width == viewport_width


def test_long_names_are_elided_in_the_middle() -> None:
    assert shortened("short") == "short"
    elided = shortened("a" * 30 + "b" * 40, 50)
    assert len(elided) == 50
    assert elided == "a" * 16 + "…" + "b" * 33

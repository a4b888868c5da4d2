"""A pytest plugin that runs the nightly cases in pieces: `make nightly FOR=30m`.

The nightly cases are those with the marker `soak`, and those that depend on the seed. A *round*
runs each of them with one seed, which also keeps the ids of the cases stable. A session continues
the round with the cases that have waited longest, until its time is up. The round ends when no case
is left and none has failed, so a new seed never hides a failure.

The record is in pytest's cache. It gains a line for each case, so a killed session loses nothing.
"""

import json
import time
from collections import Counter
from typing import NamedTuple

import pytest

from harness.errors import UsageError
from harness.inputs.quantities import parse_duration_s
from tests.support.exploration import SEED
from tests.support.seed_use import depends_on_seed

OPTION = "--nightly-for"
TIME_IS_UP = "the time of this nightly session is up"
# The Makefile reads the round's seed from this file, and creates the file if it is missing.
SEED_FILE = "seed"
RECORD_FILE = "record.jsonl"
CASES_KEY = "nightly/cases"  # only the workers of pytest-xdist collect tests
OUTCOMES = ("passed", "skipped", "failed")  # the last one among a test's phases counts


class Entry(NamedTuple):
    """The latest result of a case. `ended` is a Unix time."""

    case: str
    outcome: str
    seed: int
    ended: float


def pytest_addoption(parser):
    parser.addoption(OPTION, metavar="TIME", help="start nightly cases for this long, such as 30m")


def pytest_configure(config):
    if (budget := config.getoption(OPTION)) is None:
        return
    if SEED is None:
        raise pytest.UsageError(f"{OPTION} needs HARNESS_SEED: use make nightly FOR={budget}")
    if config.getoption("file_or_dir") or config.getoption("lf"):
        raise pytest.UsageError("a round must collect all of its cases: select among them with -k")
    try:
        budget_s = parse_duration_s(budget, "FOR")
    except UsageError as error:
        raise pytest.UsageError(str(error)) from None
    config.pluginmanager.register(NightlySession(config, budget_s))


class NightlySession:
    def __init__(self, config, budget_s):
        self.config = config
        self.budget_s = budget_s
        self.is_worker = hasattr(config, "workerinput")
        self.outcomes = {}
        self.ran_out_of_time = False

    def pytest_sessionstart(self):
        self.deadline = time.monotonic() + self.budget_s
        self.folder = self.config.cache.mkdir("nightly")
        self.record = _read_record(self.folder / RECORD_FILE)

    def state_of(self, case):
        """Return the outcome of a case in this round, or `waiting`."""
        entry = self.record.get(case)
        return entry.outcome if entry and entry.seed == SEED else "waiting"

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, items):
        items[:] = [each for each in items if _is_soak(each) or depends_on_seed(each)]
        cases = list(items)
        yield  # -k selects among the cases, and pytest-xdist appends each group to its ids
        self.config.cache.set(CASES_KEY, [each.nodeid for each in cases])
        items[:] = [each for each in items if self.state_of(each.nodeid) in ("waiting", "failed")]
        items.sort(key=self._turn)

    def _turn(self, item):
        """Among the cases that never ran, prefer those that CI does not run either."""
        entry = self.record.get(item.nodeid)
        return entry.ended if entry else 0, not _is_soak(item)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        result = yield
        if time.monotonic() >= self.deadline:
            item.session.shouldstop = TIME_IS_UP
        return result

    def pytest_runtest_logreport(self, report):
        if self.is_worker:
            return
        outcome = max(
            self.outcomes.pop(report.nodeid, "passed"), report.outcome, key=OUTCOMES.index
        )
        # A test whose process died has no teardown.
        if report.when in ("setup", "call"):
            self.outcomes[report.nodeid] = outcome
            return
        entry = self.record[report.nodeid] = Entry(report.nodeid, outcome, SEED, report.stop)
        with (self.folder / RECORD_FILE).open("a") as file:
            print(json.dumps(entry._asdict()), file=file)

    def pytest_keyboard_interrupt(self, excinfo):
        self.ran_out_of_time = str(excinfo.value) == TIME_IS_UP

    def pytest_sessionfinish(self, session):
        if self.is_worker:
            return
        if self.ran_out_of_time or session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK
        cases = self.config.cache.get(CASES_KEY, [])
        self.states = {case: self.state_of(case) for case in cases}
        has_failed = session.testsfailed or "failed" in self.states.values()
        if has_failed and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        self.is_complete = not session.exitstatus and "waiting" not in self.states.values()
        if self.is_complete:
            self._end_round(cases)

    def _end_round(self, cases):
        """Drop the superseded lines of the record, and let the Makefile choose a new seed."""
        lines = [json.dumps(self.record[case]._asdict()) + "\n" for case in cases]
        (self.folder / RECORD_FILE).write_text("".join(lines))
        seed_file = self.folder / SEED_FILE
        if seed_file.exists() and seed_file.read_text().strip() == str(SEED):
            seed_file.unlink()

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter):
        if self.is_worker:
            return
        terminalreporter.section(f"the nightly round with seed {SEED}")
        for case, state in self.states.items():
            if state == "failed":
                terminalreporter.write_line(f"failed: {case}")
        counts = Counter(self.states.values())
        results = ", ".join(f"{counts[outcome]:,} {outcome}" for outcome in OUTCOMES)
        total = f"Of {len(self.states):,} cases, {results}, and {counts['waiting']:,} remain."
        outlook = "The round is complete." if self.is_complete else "The next session continues."
        terminalreporter.write_line(f"{total} {outlook}")


def _is_soak(item):
    return item.get_closest_marker("soak") is not None


def _read_record(path):
    lines = path.read_text().splitlines() if path.exists() else []
    entries = (Entry(**json.loads(line)) for line in lines)
    return {entry.case: entry for entry in entries}

"""Filters, sorts, groups and paginates the list of runs."""

from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

from harness.report.overview import Grid, failure_signature, grid
from harness.report.run_labels import label_of, needs_reason
from harness.results.listing import Entry
from harness.serve.live import Progress, progress
from harness.serve.matching import RunWords, is_tag, outcomes_of, terms_of
from harness.serve.search import SearchResult, search_histories

LINES_PER_PAGE: Final = 200
MAX_EXPANDED_RUNS: Final = 50  # runs shown when a line is expanded; the rest have their own page
# For each drop-down list, the choices that select a run.
FILTERS: Final[Mapping[str, Callable[[Entry], Collection[str]]]] = {
    "verdict": outcomes_of,
    "target": lambda run: [run.target],
    "workload": lambda run: [run.workload],
    "nemesis": lambda run: [run.nemesis],
}
SORTS: Final[Mapping[str, Callable[[Entry], Any]]] = {
    "started": lambda run: run.started,
    "test": lambda run: (run.test, run.seed),
    "verdict": label_of,
    "p99": lambda run: run.p99_ms or 0.0,
    "lost": lambda run: run.lost or 0,
}
DESCENDING_BY_DEFAULT: Final = ("started", "p99", "lost")


class Line(NamedTuple):
    """A line in the list of runs: a single run, or runs that failed in the same way.

    Attributes:
        runs: The first `MAX_EXPANDED_RUNS` of the runs.
        alike: The total number of runs.
        what: The target, workload and failed checks that the runs share, or `/` and the path of a
            single run.
    """

    runs: Sequence[Entry]
    alike: int
    what: str


class ListPage(NamedTuple):
    """One page of the list of runs.

    Attributes:
        chosen: The number of runs that match the query, out of `total`.
        live: The progress of the runs on this page that have no verdict.
        history_terms: The terms of the search that were looked up in the histories.
        searched: The result of searching the histories, if there are such terms.
        grid: All matching runs as a grid, instead of `lines`.
    """

    lines: Sequence[Line]
    chosen: int
    total: int
    live: Mapping[str, Progress]
    history_terms: Sequence[str]
    searched: SearchResult | None
    page: int
    more: bool
    grid: Grid | None


class Query:
    """The query parameters of the list of runs.

    Besides the `FILTERS`:
        q: Terms to find in a run's summary. Those that no summary has are found in its history.
        in: `histories` to find the last term in the history even if a summary has it.
        folder: Selects the runs below a folder, such as that of a matrix.
        since: The earliest start date.
        like: Selects the runs that failed in one way; see `failure_signature`.
        sort: A column, with a leading minus to reverse its order.
        page: The page number.
        view: `grid` to show a grid.
    """

    def __init__(self, given: Mapping[str, str]) -> None:
        # `run` is a selection for the comparison, which links to other pages of the list drop.
        self.params = {name: value for name, value in given.items() if name != "run"}
        self.terms = terms_of(self.get("q"))
        sort = given.get("sort", "")
        self.reverse = sort.startswith("-")
        self.sort = sort.removeprefix("-") if sort.removeprefix("-") in SORTS else "started"
        number = given.get("page", "")
        self.page = int(number) if number.isdecimal() and len(number) < 9 else 0

    def get(self, name: str) -> str:
        return self.params.get(name, "")

    def link(self, **changed: Any) -> str:
        """Return the list's URL with some parameters changed."""
        left = {k: v for k, v in {**self.params, **changed}.items() if v not in ("", None)}
        return "/?" + urlencode(left)

    def by(self, sort: str) -> str:
        """Return the URL of a column heading, which reverses the order if it is the sort column."""
        reverse = sort == self.sort and not self.reverse
        return self.link(sort=f"-{sort}" if reverse else sort, page="")

    def order(self, sort: str) -> str:
        """Return the `aria-sort` value of a column heading."""
        if sort != self.sort:
            return "none"
        return "descending" if (sort in DESCENDING_BY_DEFAULT) != self.reverse else "ascending"


def list_page(folder: Path, all_runs: Sequence[Entry], query: Query) -> ListPage:
    """Return the requested page of the list. `all_runs` is sorted newest first."""
    filtered = [run for run in all_runs if _matches_filters(run, query)]
    matching, history_terms = _search_summaries(filtered, all_runs, query)
    searched = None
    if history_terms:
        searched = search_histories(folder, matching, history_terms)
        matching = [run for run in matching if run.path in searched.filters]
    descending = query.order(query.sort) == "descending"
    if (query.sort, descending) != ("started", True):
        matching.sort(key=SORTS[query.sort], reverse=descending)
    page = ListPage([], len(matching), len(all_runs), {}, history_terms, searched, 0, False, None)
    if query.get("view") == "grid":
        return page._replace(grid=grid(matching))
    lines = _group_into_lines(matching, grouped=not query.get("like"))
    shown = lines[query.page * LINES_PER_PAGE : (query.page + 1) * LINES_PER_PAGE]
    running = [run.path for line in shown for run in line.runs if run.verdict == "running"]
    progress_by_path = {
        path: done for path in running if (done := progress(folder / path)) is not None
    }
    more = len(lines) > (query.page + 1) * LINES_PER_PAGE
    return page._replace(lines=shown, live=progress_by_path, page=query.page, more=more)


def filter_choices(runs: Sequence[Entry]) -> dict[str, list[str]]:
    """Return the choices of each drop-down list."""
    return {
        name: sorted({choice for run in runs for choice in choices_of(run) if choice})
        for name, choices_of in FILTERS.items()
    }


def _matches_filters(run: Entry, query: Query) -> bool:
    return (
        all(query.get(name) in ("", *choices_of(run)) for name, choices_of in FILTERS.items())
        and Path(run.path).is_relative_to(query.get("folder"))
        and query.get("like") in ("", failure_signature(run))
        and run.started >= query.get("since")
    )


def _search_summaries(
    runs: Sequence[Entry], all_runs: Sequence[Entry], query: Query
) -> tuple[list[Entry], list[str]]:
    """Return the runs whose summaries match the search, and the terms left for their histories."""
    if not query.terms:
        return [*runs], []
    words = {run.path: RunWords(run) for run in all_runs}
    terms, history_terms = [*query.terms], []
    if query.get("in") == "histories":
        history_terms.append(terms.pop())
    # A reason mentions only one of a run's keys, so a key is always sought in the histories.
    others = [term for term in terms if not term.lower().startswith("key ")]
    listed = [e for e in others if is_tag(e) or any(each.has(e) for each in words.values())]
    history_terms += [term for term in terms if term not in listed]

    def matches(own: RunWords) -> bool:
        # A pasted reason may contain the word of a tag that the run lacks, such as `unknown`.
        return all(map(own.has, listed)) or own.has_phrase(query.get("q"))

    return [run for run in runs if matches(words[run.path])], history_terms


def _group_into_lines(matching: Sequence[Entry], *, grouped: bool) -> list[Line]:
    """Group runs with the same failure into one line. Lines keep the order of their first runs."""
    lines: dict[str, list[Entry]] = {}
    for run in matching:
        alone = not grouped or not needs_reason(run) or run.verdict == "running"
        lines.setdefault(f"/{run.path}" if alone else failure_signature(run), []).append(run)
    return [Line(runs[:MAX_EXPANDED_RUNS], len(runs), what) for what, runs in lines.items()]

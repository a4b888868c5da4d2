"""Reads the pooled table from each output, and compares its cells with the audits of its runs."""

import html
import re
import statistics
from decimal import Decimal
from itertools import groupby

from .figures import Figures
from .rounding import down, nearest, stored

type Cell = tuple[str, str, str]  # the row's name, the column's title and the text

# The figure that a run needs for each count, and the count with its total.
COUNTS = {
    "runs_with_loss": ("lost", lambda a: (a["lost"] > 0, 1)),
    "writes_lost": ("lost", lambda a: (a["lost"], a["acknowledged"])),
    "not_linearizable": ("has_stale_primary_read", lambda a: (a["has_stale_primary_read"], 1)),
    "failed_over": ("promotions", lambda a: (bool(a["promotions"]), 1)),
    "stale_reads": ("stale", lambda a: (a["stale"], a["replica_reads"])),
}
# The id of each column by the start of its title. The audit does not recompute those without an id.
COLUMNS = {
    "runs with loss": "runs_with_loss",
    "writes lost": "writes_lost",
    "not linearizable": "not_linearizable",
    "outage": "outage_s",
    "failed over": "failed_over",
    "loss window": "loss_window_s",
    "writable": "writable_percent",
    "readable": "readable_percent",
    "stale replica reads": "stale_reads",
    "longest replica lag": "replica_lag_ms",
    "time filled by faults": "under_faults_percent",
    "idle-key read": "idle_key_read_p50_ms",
    "busy-key read": "busy_key_read_p50_ms",
    "ops/s": "ops_per_s",
    **{f"{op} p{p}": f"{op}_p{p}_ms" for op in ("read", "write") for p in (50, 99)},
    **{f"{op}, primary": f"{op}_primary_zone_ms" for op in ("read", "write")},
    **{f"{op}, other": f"{op}_other_zones_ms" for op in ("read", "write")},
    **dict.fromkeys(("valid", "passed", "check", "hazard", "application", "two primaries")),
}
OF_APPLICATIONS = ("runs_with_loss", "writes_lost", "outage_s", "failed_over")
TWO_DIGITS = (
    "read_p50_ms",
    "read_p99_ms",
    "write_p50_ms",
    "write_p99_ms",
    "idle_key_read_p50_ms",
    "busy_key_read_p50_ms",
)


def as_stored(name: str, value: float) -> float:
    """Round a run's figure as results.json does, from which the table takes it."""
    if name in TWO_DIGITS:
        exact = Decimal(f"{value:.3f}")
        return float(round(exact, max(0, 1 - exact.adjusted())))
    digits = {"ops_per_s": 1, "loss_window_s": 9}.get(name, 2 if name.endswith("percent") else 3)
    return round(value, digits)


def pooled(name: str, audits: list[Figures]) -> dict[str, float]:
    """Return a column's figure with the fields of comparison.json; empty if no run has it."""
    if name in COUNTS:
        count, total = map(sum, zip(*map(COUNTS[name][1], audits), strict=True))
        return {"count": count, "total": total}
    if values := [as_stored(name, audit[name]) for audit in audits if name in audit]:
        ranks = {"median": statistics.median(values), "min": min(values), "max": max(values)}
        return ranks | {"runs": len(values)}
    return {}


def cell_agrees(name: str, text: str, audits: list[Figures]) -> bool:
    figure = pooled(name, audits)
    if not figure:
        return not re.search(r"\d", text)
    if name == "writes_lost" and audits[0]["history"].is_application:
        return text == f"{figure['count']:,}"  # the table has no total for applications
    if name in COUNTS:
        return bool(re.search(r"(?<![\d,]){count:,} of {total:,}(?![\d,])".format(**figure), text))
    match = re.fullmatch(
        r"[<>=≤≥ ]*([\d.]+)(?: \(([\d.]+)-[>=≥ ]*([\d.]+)\))?,?(?: n=(\d+))?", text
    )
    if not match or int(match[4] or len(audits)) != figure["runs"]:
        return False
    rounding = stored(down, 6) if name.endswith("percent") else nearest
    texts = match[1], match[2] or match[1], match[3] or match[1]
    values = figure["median"], figure["min"], figure["max"]
    return all(map(rounding, texts, values, strict=True))


def audit_cells(cells: list[Cell], audits: dict[str, list[Figures]]) -> tuple[set[str], list[str]]:
    """Return the ids of the audited columns, and the wrong cells. An unknown column is an error."""
    names, wrong = set(), []
    for row, title, text in cells:
        (name,) = (name for start, name in COLUMNS.items() if title.lower().startswith(start))
        # In the other workloads, these counts rest on verdicts, which the auditor does not repeat.
        is_verdict = name in COUNTS and COUNTS[name][0] not in audits[row][0]
        is_skipped = audits[row][0]["history"].is_application and name not in OF_APPLICATIONS
        if name is not None and not is_verdict and not is_skipped:
            names.add(name)
            if not cell_agrees(name, text, audits[row]):
                wrong.append(f"{row}, {title}: {text} instead of {pooled(name, audits[row])}")
    return names, wrong


def terminal_cells(text: str, rows: list[str]) -> list[Cell]:
    """Read tables whose titles wrap over several lines, above the column at which they begin."""
    cells, header = [], []
    for is_header, group in groupby(text.splitlines(), lambda line: line.startswith(" " * 6)):
        lines = list(group)
        if is_header:
            header = lines
            continue
        for line in lines:
            if match := re.match(rf"  ({'|'.join(rows)})[ *!]*  (?=\S)", line):
                starts = [each.start() for each in re.finditer(r"(?<=  )\S", header[0])]
                for start, end in zip(starts, [*starts[1:], None], strict=True):
                    title = " ".join(" ".join(each[start:end] for each in header).split())
                    cells.append((match[1], title, line[start:end].strip()))
    return cells


def _cells(lines: list[list[str]], rows: list[str]) -> list[Cell]:
    cells, titles = [], []
    for first, *rest in (line for line in lines if line):
        if (row := first.rstrip(" *!")) in rows:
            cells += [(row, *pair) for pair in zip(titles, rest, strict=True)]
        elif not first.startswith("--"):
            titles = rest
    return cells


def markdown_cells(text: str, rows: list[str]) -> list[Cell]:
    lines = (line.strip("|").split("|") for line in text.splitlines() if line.startswith("|"))
    return _cells([[cell.strip(" *") for cell in line] for line in lines], rows)


def html_cells(page: str, rows: list[str]) -> list[Cell]:
    lines = re.findall(r"(?s)<tr\b.*?</tr>", page)
    cells = [re.findall(r"(?s)<t[hd]\b[^>]*>(.*?)</t[hd]>", line) for line in lines]
    return _cells([[visible_text(cell) for cell in line] for line in cells], rows)


def visible_text(page: str) -> str:
    """Return the text that a browser shows, on one line."""
    page = re.sub(r"(?s)<(script|style|template)\b.*?</\1>", "", page)
    return " ".join(html.unescape(re.sub(r"<[^>]+>", " ", page)).split())

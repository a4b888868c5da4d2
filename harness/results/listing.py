"""The runs in a folder, a line each: for tables of many runs, and to compare them."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Literal

import msgspec

from harness.history.record import FORMAT, Scope
from harness.history.wording import named
from harness.inputs.files import to_utf8
from harness.results import Run
from harness.spec import system_name
from harness.verdicts import UNKNOWN, WORDS, Valid

DEPTH = 4  # how far below a folder runs are looked for
FAILED = "failed.json"  # the runs of a matrix that have no verdict, which may have no folder
Verdict = Literal["valid", "invalid", "unknown", "running", "error"]


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """A run. `path`: its folder, below the one that was looked through. `failed`: the judged claims
    that are invalid, `undecided`: those that are unknown. `p99_ms`: of its slowest kind of
    operation. `available`: the share of the time in which some operation succeeded. `lost`:
    acknowledged writes, `lost_s`: the seconds of writes that were lost at worst. `faults`: the
    nemesis by what it did, if that is less than its name says. What was not measured is None.
    `verdict`: `running` without one, `error` if it could not run; then it may have no path."""

    path: str
    test: str
    target: str
    version: str
    workload: str
    nemesis: str
    seed: int
    started: str
    verdict: Verdict
    why: str = ""
    failed: list[str] = []
    undecided: list[str] = []
    ops_per_s: float | None = None
    p99_ms: float | None = None
    available: float | None = None
    lost: int | None = None
    lost_s: float | None = None
    faults: str = ""


class _Format(msgspec.Struct):
    format: int = 1


class _Spec(msgspec.Struct):
    target: str
    workload: str
    nemesis: str
    seed: int
    plan: str | None = None
    program: str | None = None


class _Target(msgspec.Struct, frozen=True):
    version: str = ""


class _Record(msgspec.Struct):
    spec: _Spec
    started: str = ""
    target: _Target = _Target()


class _Latency(msgspec.Struct):
    p99: float


class _Loss(msgspec.Struct):
    writes: int
    seconds: float | None


class _Term(msgspec.Struct):
    """What an application has lost of one primary."""

    writes: int


class _Evidence(msgspec.Struct):
    """What a line tells of, from the evidence of some claims."""

    latency_ms: dict[str, _Latency] = {}
    ops_per_s: float | None = None
    available: float | None = None
    losses: list[_Loss] = []
    terms: list[_Term] = []


class _Claim(msgspec.Struct):
    valid: Valid
    judged: bool = True
    evidence: msgspec.Raw = msgspec.Raw(b"{}")

    def told(self) -> _Evidence:
        """Return the evidence, which is decoded for the few claims that a line tells of."""
        try:
            return msgspec.json.decode(self.evidence, type=_Evidence)
        except msgspec.MsgspecError:  # of another version
            return _Evidence()


class _Results(msgspec.Struct):
    valid: Valid
    why: str
    claims: dict[str, _Claim]
    tested: Scope | None = None
    headline: str | None = None


def entries(folder: Path) -> list[Entry]:
    """Return the runs in a folder, oldest first; what can't be read is left out. The folder may be
    that of a run itself."""
    found = [each for path in runs_below(folder) if (each := entry(path, folder)) is not None]
    with contextlib.suppress(OSError, msgspec.MsgspecError):
        failed = msgspec.json.decode((folder / FAILED).read_bytes(), type=list[Entry])
        known = {(each.test, each.seed) for each in failed}  # they may have a folder, too
        found = [e for e in found if e.verdict != "running" or (e.test, e.seed) not in known]
        found += failed
    return sorted(found, key=lambda each: (each.started, each.path))


def runs_below(folder: Path, depth: int = DEPTH) -> Iterator[Path]:
    """Yield the folders of runs in a folder. Links, such as `latest`, are not followed."""
    if (folder / "test.json").exists():
        yield folder
        return
    if depth == 0:
        return
    try:
        with os.scandir(folder) as inside:
            below = sorted(each.path for each in inside if each.is_dir(follow_symlinks=False))
    except OSError:  # somebody else's, or removed meanwhile
        return
    for path in below:
        yield from runs_below(Path(path), depth - 1)


def entry(path: Path, root: Path) -> Entry | None:
    """Return the line of a run; None if its files can't be read. One of a later format is there,
    too, so that nobody takes it for lost."""
    run = Run(path)
    try:
        test = to_utf8(run.test.read_bytes())
        found = msgspec.json.decode(test, type=_Format).format
        if found > FORMAT:
            return Entry(
                path=str(path.relative_to(root)), test=path.parent.name, target="", version="",
                workload="", nemesis="", seed=0, started="", verdict="error",
                why=f"this run was written by a later version of harness (format {found}); update "
                "harness to read it",
            )  # fmt: skip
        record = msgspec.json.decode(test, type=_Record)
        results = (
            msgspec.json.decode(to_utf8(run.results.read_bytes()), type=_Results)
            if run.results.exists()
            else None
        )
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError):
        return None
    spec = record.spec
    made = Entry(
        path=str(path.relative_to(root)), test=path.parent.name,
        target=system_name(spec.target, spec.program),
        version=record.target.version, workload=spec.workload,
        nemesis=spec.nemesis if spec.plan is None else "plan",
        seed=spec.seed, started=record.started, verdict="running",
    )  # fmt: skip
    return made if results is None else _judged(made, results)


def _lost(claims: Mapping[str, _Claim], loss: _Evidence) -> int | None:
    """Return how many acknowledged writes are lost, None if that is not known."""
    if "loss" in claims:
        return sum(each.writes for each in loss.losses)
    kept = claims.get("kept-writes")
    if kept is None or kept.valid == UNKNOWN:
        return None
    return sum(term.writes for term in kept.told().terms)


def _judged(made: Entry, results: _Results) -> Entry:
    claims = results.claims
    performance, availability, loss = (
        claims[name].told() if name in claims else _Evidence()
        for name in ("performance", "availability", "loss")
    )
    faults = named(made.nemesis, results.tested)
    return msgspec.structs.replace(
        made,
        faults=faults if faults != made.nemesis else "",
        verdict=WORDS[results.valid],
        why=results.headline or results.why,
        failed=[n for n, claim in claims.items() if claim.judged and claim.valid is False],
        undecided=[n for n, claim in claims.items() if claim.judged and claim.valid == UNKNOWN],
        ops_per_s=performance.ops_per_s,
        p99_ms=max((each.p99 for each in performance.latency_ms.values()), default=None),
        available=availability.available,
        lost=_lost(claims, loss),
        lost_s=max((each.seconds or 0.0 for each in loss.losses), default=None),
    )

"""An explanation cites only operations of its counterexample, and the page lists all of them."""

import html
import json
import re
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.consistency.checker import MODELS, Consistency
from harness.checkers.findings import Findings
from harness.checkers.history_files.check import HistoryFileOptions, check_file, explanation_lines
from harness.checkers.witness import Diagnosis, Witness, as_evidence, witnesses
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.redis.checkers.ttl import LinearizableExpiry
from harness.report.explanations import explanations
from harness.report.history_page import CheckedHistory, write_histories
from harness.violations import TYPES
from tests.checkers.consistency.random_histories import generate
from tests.conftest import NO_PUBLIC_HISTORIES, SHARED_HISTORIES
from tests.support.history_builders import Row, overlapping, sequential_history

MANIFEST = SHARED_HISTORIES / "manifest.json"
MAX_BYTES_IN_CI = 10_000
# The model to check, by the first word of the manifest's model.
MODEL_NAMES = {"kv": "text", "set-full": "set", "long-fork": "serializable"}
MODEL_NAMES |= dict.fromkeys(("list-append", "rw-register"), "serializable")
# The names of the operations that a phrase may describe, if they are not transactions.
NAMES_BY_PHRASE = {
    "read": {"read", "get"},
    "still read": {"read", "get"},
    "got": {"get"},
    "wrote": {"write"},
    "put": {"put"},
    "appended": {"append"},
    "added": {"add"},
    "acquired": {"acquire"},
    "released": {"release"},
    "compared and set": {"cas"},
    "tried to compare": {"cas"},
    "failed to compare": {"cas"},
}
CITATION = re.compile(rf"client (\d+) ({'|'.join(NAMES_BY_PHRASE)})\b")


def public_cases() -> list[Any]:
    """Return each invalid history with its options. CI checks small files and some of etcd's."""
    cases = {}
    for entry in json.loads(MANIFEST.read_text()) if MANIFEST.exists() else ():
        violates_causal = entry.get("strongest_of_RC_RA_CC", "causal") != "causal"
        if entry["expected_valid"] is not False and not violates_causal:
            continue
        path, name = entry["path"], entry["model"].split()[0]
        how = HistoryFileOptions(
            model="causal" if violates_causal else MODEL_NAMES.get(name, name),
            independent=False if name == "set-full" else None,
            initial=entry.get("init") or None,
        )
        number = re.search(r"etcd_(\d+)", path)
        is_cheap = int(number[1]) % 10 == 0 if number else entry["bytes"] <= MAX_BYTES_IN_CI
        cases[path] = pytest.param(path, how, id=path, marks=() if is_cheap else pytest.mark.soak)
    return [*cases.values()]


def assert_cites_only(text: str, pairs: list[Pair], *, cas_reads: bool = False) -> None:
    """Check the events, clients and types of operations that a text names.

    Args:
        cas_reads: Whether the model treats a compare-and-set as a read followed by a write.
    """
    events = {op.index for pair in pairs for op in (pair.invoke, pair.done) if op is not None}
    assert {int(each) for each in re.findall(r"\bevent (\d+)", text)} <= events, text
    clients = {str(pair.invoke.process) for pair in pairs}
    assert set(re.findall(r"\bclient (\d+)", text)) <= clients, text
    by_index = {pair.invoke.index: pair for pair in pairs}
    for client, event in re.findall(r"client (\d+) \(event (\d+)", text):
        assert str(by_index[int(event)].invoke.process) == client, text
    for client, phrase in CITATION.findall(text):
        names = {pair.invoke.f for pair in pairs if str(pair.invoke.process) == client}
        names |= {"read", "write"} if cas_reads and "cas" in names else set()
        assert names & {"txn", *NAMES_BY_PHRASE[phrase]}, text


def assert_explained_by_counterexamples(path: Path, how: HistoryFileOptions, folder: Path) -> None:
    result = check_file(path, how)
    verdict, recorded = result.verdict, result.recorded
    assert verdict.valid is False, verdict.why
    write_histories(folder / "page.html", how.model, [CheckedHistory("file", verdict, recorded)])
    page = re.sub(r"(?s)<(script|style)\b.*?</\1>", "", (folder / "page.html").read_text())
    cards = re.findall(r'(?s)<div class="explained".*?</section>', page)
    found = witnesses(verdict.evidence)
    assert found
    for witness, card in zip(found, cards, strict=True):
        pairs = [recorded.by_index[index] for index in witness.operations]
        listed = re.findall(r'<tr id="event-\d+-\d+-(\d+)"', card)
        assert [*map(int, listed)] == sorted({*witness.operations})
        assert_cites_only(html.unescape(re.sub("<[^>]+>", "\n", card)), pairs)
        assert_cites_only("\n".join([witness.sentence, *witness.words]), pairs)
        if (about := witness.diagnosis) and about.wrong is not None:
            is_cas = recorded.by_index[about.wrong].invoke.f == "cas"
            assert ("a later read" if is_cas else "a later compare") not in about.summary
        for line, pair in zip(witness.words, pairs, strict=False):
            if line.endswith("with unknown outcome") and len(witness.words) == len(pairs):
                assert witness.later or pair.type == "info", line
    pairs = [recorded.by_index[index] for index in found[0].operations]
    assert_cites_only("\n".join([verdict.why, *explanation_lines(verdict)]), pairs)
    for anomaly in verdict.evidence.get("anomalies", ()):
        assert_cites_only(anomaly["why"], [recorded.by_index[i] for i in anomaly["operations"]])


@pytest.mark.slow
@pytest.mark.skipif(not MANIFEST.exists(), reason=NO_PUBLIC_HISTORIES)
@pytest.mark.parametrize(("path", "how"), public_cases())
def test_a_public_history_is_explained_by_its_counterexample(
    path: str, how: HistoryFileOptions, tmp_path: Path
) -> None:
    assert_explained_by_counterexamples(SHARED_HISTORIES / path, how, tmp_path)


def ok(f: str, value: Any) -> tuple[str, Any, str]:
    return f, value, "ok"


CHAIN = [("cas", [n, n + 1], "info") for n in range(9)]
# Each history has its model, and its operations, each of which has a client of its own.
SMALL_HISTORIES = {
    "a later read of a value that was written again": (
        "cas-register",
        [ok("write", 1), ok("write", 2), ok("read", 1), ok("write", 2), ok("read", 2)],
    ),
    "a stale compare-and-set": (
        "cas-register",
        [ok("write", 1), ok("write", 2), ok("cas", [1, 3])],
    ),
    "a failed write": ("cas-register", [ok("write", 1), ("write", 2, "fail"), ok("read", 2)]),
    "a failed cas": ("cas-register", [ok("write", 1), ("cas", [1, 2], "fail"), ok("read", 2)]),
    "a later write": ("cas-register", [ok("write", 1), ok("read", 2), ok("write", 2)]),
    "a duplicate": ("list", [ok("append", 1), ok("append", 2), ok("read", [1, 2, 2])]),
    "a writer that the order does not reach": (
        "cas-register",
        [ok("write", 0), ("cas", [0, 500], "info"), *CHAIN, ok("read", 9), ok("read", 500)],
    ),
}


@pytest.mark.parametrize("name", SMALL_HISTORIES)
def test_a_small_history_is_explained_by_its_counterexample(name: str, tmp_path: Path) -> None:
    model, operations = SMALL_HISTORIES[name]
    events = [
        {"process": process, "type": type, "f": f, "value": shown}
        for process, (f, value, outcome) in enumerate(operations)
        for type, shown in (("invoke", None if f == "read" else value), (outcome, value))
    ]
    path = tmp_path / "history.jsonl"
    path.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    assert_explained_by_counterexamples(path, HistoryFileOptions(model=model), tmp_path)


@pytest.mark.parametrize(
    "seeds", [range(60), pytest.param(range(60, 1000), marks=pytest.mark.soak)], ids=str
)
def test_a_weak_model_cites_only_its_counterexample(seeds: range) -> None:
    violations = 0
    for seed in seeds:
        recorded = Recorded(generate(seed))
        for model in MODELS:
            verdict = Consistency(model, keyed=True).check(recorded)
            if verdict.valid is False:
                (witness,) = witnesses(verdict.evidence)
                pairs = [recorded.by_index[index] for index in witness.operations]
                assert_cites_only(verdict.why, pairs, cas_reads=True)
                violations += 1
    assert violations > len(seeds)


def test_a_counterexample_that_cites_another_operation_is_not_stored() -> None:
    diagnosis = Diagnosis(id="stale-read", first=0, wrong=4)
    assert as_evidence(Witness(operations=[0, 4], diagnosis=diagnosis))
    with pytest.raises(AssertionError, match="outside the counterexample"):
        as_evidence(Witness(operations=[2, 4], diagnosis=diagnosis))


def test_a_finding_lists_each_operation_that_its_sentence_cites() -> None:
    recorded = sequential_history(("add", "ok", 1, 1), ("read", "ok", None, []))
    add, read = recorded.pairs
    findings = Findings(recorded)
    findings.report(
        TYPES["element-stale-read"], [(read, "read")], value=1, first=add, wrong=read, label=""
    )
    assert [row.index for row in findings.detailed[0].rows] == [add.invoke.index, read.invoke.index]


@pytest.mark.parametrize("reads", [[(1, 150)], [(None, 103), (1, 106)]], ids=str)
def test_no_client_is_said_to_have_sent_an_expiry(reads: list[tuple[int | None, int]]) -> None:
    rows = [Row("read", "ok", [1, None], [1, value], at, at + 1) for value, at in reads]
    recorded = overlapping([Row("set", "ok", [1, 100], [1, None], 0, 10), *rows])
    verdict = LinearizableExpiry().check(recorded)
    assert verdict.valid is False
    (explanation,) = explanations(verdict, recorded)
    steps = [f"{step.who} {step.what}" for step in explanation.steps]
    text = "\n".join([verdict.why, *explanation_lines(verdict), *steps])
    clauses = [each for each in re.split("[,;\n]", text) if "expire" in each]
    assert clauses
    assert not [each for each in clauses if "client" in each]

"""Every check cites its most harmful and clearest counterexample, and all outputs agree on it."""

import json
import random
from pathlib import Path
from typing import Any

import pytest

from harness.checkers import convergence
from harness.checkers.budget import MAX_DETAILED_FINDINGS
from harness.checkers.datatypes.set import SetAccounting
from harness.checkers.findings import MAX_CANDIDATES, Findings
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.linearizability import checker as linearizability
from harness.checkers.linearizability import shrink
from harness.checkers.linearizability.checker import Linearizable
from harness.checkers.ranking import Ranking
from harness.checkers.witness import witnesses
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded
from harness.history.results import Results, Verdict
from harness.judging.violations import violations
from harness.models.list_append import ListAppend
from harness.models.register import Register
from harness.models.set import GrowSet
from harness.violations import TYPES
from harness.wording.names import Naming, client_name, use_naming
from tests.support.exploration import seeds
from tests.support.history_builders import MS, Row, overlapping
from tests.support.scripted_runs import fault, partition, simulate

KEY_PERIOD_MS = 10_000  # each key has a period of its own
MODELS = {"register": Register, "set": GrowSet, "list": ListAppend}


def missed_write(model: str, key: int, delay_ms: int, *, is_lost: bool = False) -> list[Row]:
    """Return two writes, and a read that misses the second. A last read may see it after all."""
    write = {"register": "write", "set": "add", "list": "append"}[model]
    old, new = (1, 2) if model == "register" else ([1], [1, 2])
    start = (key % 1000 + 1) * KEY_PERIOD_MS
    read_at, last_at = start + 4 + delay_ms, start + KEY_PERIOD_MS - 10
    return [
        Row(write, "ok", [key, 1], [key, 1], start, start + 1),
        Row(write, "ok", [key, 2], [key, 2], start + 2, start + 3),
        Row("read", "ok", [key, None], [key, old], read_at, read_at + 1),
        Row("read", "ok", [key, None], [key, old if is_lost else new], last_at, last_at + 1),
    ]


def random_case(rng: random.Random, model: str, count: int) -> tuple[list[Row], list[int], int]:
    """Return operations on invalid keys, the times of faults in ms, and the key to cite."""
    rows, faults, orders = [], [], []
    lost_share = rng.choice([0, 0.1, 1])
    for key, delay_ms in enumerate(rng.sample(range(100, 5_000), count)):
        is_lost, fault_count = rng.random() < lost_share, rng.randrange(3)
        own = missed_write(model, key, delay_ms, is_lost=is_lost)
        rows += own
        faults += [own[1].call + 10 * (i + 1) for i in range(fault_count)]
        orders.append((not is_lost, fault_count, delay_ms, key))
    return rows, faults, min(orders)[-1]


def with_faults(rows: list[Row], times_ms: list[int]) -> Recorded:
    recorded = overlapping(rows)
    recorded.imported_faults = [
        FaultSpan(fault="test", wording="a fault", began=at * MS, injected=at * MS, healed=at * MS)
        for at in times_ms
    ]
    return recorded


def results_of(name: str, verdict: Verdict) -> Results:
    return Results(valid=False, why="", expect="valid", claims={name: verdict})


def assert_one_counterexample(name: str, verdict: Verdict, recorded: Recorded) -> None:
    """Assert that a failed check's reason, evidence and violations begin with the same example."""
    required = verdict.as_required()
    first = violations(results_of(name, required), recorded)[0]
    stored = required.evidence.get("findings") or required.evidence.get("witnesses")
    if stored:
        assert first.sentence == stored[0]["sentence"], name
    if name != "loss":  # its reason has only totals
        assert first.sentence in required.why, name


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("seed", seeds(3))
def test_harm_then_faults_then_span_choose_among_all_keys(seed: int, model: str) -> None:
    rows, faults, expected = random_case(random.Random(seed), model, 25)
    recorded = with_faults(rows, faults)
    verdict = Linearizable(MODELS[model]()).check(recorded)
    assert witnesses(verdict.evidence)[0].key == expected
    assert_one_counterexample("linearizable", verdict, recorded)


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("seed", seeds(3))
def test_estimates_find_the_clearest_key_if_few_keys_can_be_shrunk(
    seed: int, model: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(linearizability, "MAX_SHRINKING_WORK", 0)
    rows, faults, expected = random_case(random.Random(seed), model, 200)
    verdict = Linearizable(MODELS[model]()).check(with_faults(rows, faults))
    assert witnesses(verdict.evidence)[0].key == expected


@pytest.mark.parametrize("seed", seeds(20))
def test_expensive_keys_are_shrunk_only_if_they_may_improve_the_counterexamples(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(seed)
    keys = range(rng.randint(2, linearizability.MIN_SHRUNK_KEYS))
    lost, expensive = ({key for key in keys if rng.random() < 0.4} for _ in range(2))
    rows = [row for key in keys for row in missed_write("set", key, 100, is_lost=key in lost)]
    recorded, shrink_to_core, fully_shrunk = overlapping(rows), shrink.shrink_to_core, []

    def shrink_slowly(entries: Any, *arguments: Any, work: int, **options: Any) -> shrink.Core:
        key = recorded.by_index[entries[0].call].value[0]
        if work > linearizability.QUICK_WORK:
            fully_shrunk.append(key)
        elif key in expensive:
            work = 0
        return shrink_to_core(entries, *arguments, work=work, **options)

    monkeypatch.setattr(shrink, "shrink_to_core", shrink_slowly)
    found = witnesses(Linearizable(GrowSet()).check(recorded).evidence)
    assert [each.minimal for each in found] == [True] * min(3, len(keys))
    assert (found[0].key in lost) == bool(lost)
    is_settled = lost - expensive and len(keys) - len(expensive) >= 3
    assert set(fully_shrunk) <= (set() if is_settled else expensive)


@pytest.mark.parametrize("model", MODELS)
def test_the_first_of_several_wrong_reads_is_shown(model: str) -> None:
    rows = missed_write(model, 0, 100, is_lost=True)
    recorded = overlapping(rows)
    (witness,) = witnesses(Linearizable(MODELS[model]()).check(recorded).evidence)
    assert recorded.by_index[witness.operations[-1]].invoke.time == rows[2].call * MS
    assert witness.diagnosis.id == "lost-write"


def random_rows(rng: random.Random, model: str) -> list[Row]:
    """Return overlapping writes, and reads that often repeat a stale state."""
    write = {"register": "write", "set": "add", "list": "append"}[model]
    states: list[Any] = [None if model == "register" else []]
    rows, shown = [], 0
    for i in range(16):
        call, ret = 10 * i, 10 * i + rng.choice([1, 1, 15, 35])
        if rng.random() < 0.35:
            value = rng.randrange(3) if model == "register" else i
            states.append(value if model == "register" else [*states[-1], value])
            rows.append(Row(write, "ok", [0, value], [0, value], call, ret))
        else:
            shown = rng.choice([shown, len(states) - 1])
            rows.append(Row("read", "ok", [0, None], [0, states[shown]], call, ret))
    return rows


@pytest.mark.slow
@pytest.mark.parametrize("model", MODELS)
def test_the_history_is_already_invalid_when_its_counterexample_ends(model: str) -> None:
    invalid = 0
    for seed in seeds(300):
        rows = random_rows(random.Random(seed), model)
        recorded = overlapping(rows)
        for witness in witnesses(Linearizable(MODELS[model]()).check(recorded).evidence):
            invalid += 1
            end = max(recorded.by_index[index].outcome.time for index in witness.operations) // MS
            so_far = [
                row if row.ret <= end else row._replace(ret=None) for row in rows if row.call <= end
            ]
            assert Linearizable(MODELS[model]()).check(overlapping(so_far)).valid is False, seed
    assert invalid > 50


@pytest.mark.parametrize("seed", seeds(3))
def test_the_set_checker_applies_the_same_order(seed: int) -> None:
    rng = random.Random(seed)
    delays = rng.sample(range(100, 5_000), 60)
    rows = [row for key, delay in enumerate(delays) for row in missed_write("set", key, delay)]
    tightest, second = sorted(range(60), key=delays.__getitem__)[:2]
    recorded = with_faults(rows, [(tightest + 1) * KEY_PERIOD_MS + 50])
    verdict = SetAccounting().check(recorded)
    assert verdict.evidence["findings"][0]["keys"] == [second]
    assert_one_counterexample("set", verdict, recorded)


@pytest.mark.parametrize("seed", seeds(3))
def test_convergence_cites_the_clearest_lost_element(seed: int) -> None:
    delays = random.Random(seed).sample(range(100, 5_000), 30)
    rows = [row for key, delay in enumerate(delays) for row in missed_write("set", key, delay)[:3]]
    recorded = overlapping(rows)
    verdict = convergence.check(recorded.pairs, "g-set", keyed=True, ranking=Ranking.of(recorded))
    assert witnesses(verdict.evidence)[0].key == delays.index(min(delays))


@pytest.mark.parametrize("seed", seeds(3))
def test_the_stored_findings_are_the_clearest_and_include_every_type(seed: int) -> None:
    count = 2 * MAX_CANDIDATES + 7
    spans = random.Random(seed).sample(range(1, 10_000), count)
    recorded = overlapping(Row("add", "ok", [0, ms], [0, ms], 0, ms) for ms in spans)
    findings = Findings(recorded)
    findings.add(TYPES["key-expired-late"], "rare", [(recorded.pairs[0], "add")])
    for pair in recorded.pairs:
        findings.add(TYPES["element-lost"], str(pair.value[1]), [(pair, "add")])
    expected = [*map(str, sorted(spans)[:MAX_DETAILED_FINDINGS]), "rare"]
    assert [each.sentence for each in findings.detailed] == expected
    others = findings.evidence()["others_by_id"]["element-lost"]
    assert len(others) == count - MAX_DETAILED_FINDINGS


@pytest.mark.parametrize("seed", seeds(3))
def test_the_faults_of_a_history_file_count(seed: int, tmp_path: Path) -> None:
    rows, faults, expected = random_case(random.Random(seed), "register", 25)
    events = [
        {"time": op.time, "type": op.type, "process": op.process, "f": op.f, "value": op.value}
        for op in overlapping(rows).history
    ]
    events += [
        {"time": at * MS + offset, "type": "info", "process": "nemesis", "f": "kill", "value": None}
        for at in faults
        for offset in (1, 2)
    ]
    events.sort(key=lambda event: event["time"])
    path = tmp_path / "history.jsonl"
    path.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    checked = check_file(path, HistoryFileOptions(model="register", independent=True))
    assert witnesses(checked.verdict.evidence)[0].key == expected


@pytest.mark.parametrize(
    ("naming", "key", "client"),
    [
        (Naming.VERBATIM, "key 1000000004", "client 87000004"),
        (Naming.WORKLOAD, "key q4", "client 87000004"),
        (Naming.TRAFFIC, "key 1000000004", "connection 4"),
    ],
)
def test_only_the_harness_s_own_numbers_are_shortened(
    naming: Naming, key: str, client: str
) -> None:
    recorded = overlapping(missed_write("register", 1000000004, 100))
    with use_naming(naming):
        verdict = Linearizable(Register()).check(recorded)
        assert client_name(87000004) == client
    assert verdict.why.startswith(f"{key}: ")
    assert witnesses(verdict.evidence)[0].diagnosis.heading.endswith(key)
    assert witnesses(verdict.evidence)[0].key == 1000000004


@pytest.mark.system
@pytest.mark.parametrize(
    ("workload", "write_concern"),
    [
        ("register", "none"),
        ("register", "wait=2"),
        ("set", "none"),
        ("counter", "none"),
        ("transactions", "none"),
        ("replica-reads", "none"),
    ],
)
@pytest.mark.parametrize("seed", seeds(1))
def test_every_failed_check_of_a_run_cites_one_counterexample(
    seed: int, workload: str, write_concern: str, tmp_path: Path
) -> None:
    checked = simulate(
        tmp_path,
        partition("primary", 1, 4, "n1", ["n2", "n3"]),
        fault("failover", 2, 3, to="n2"),
        target="redis-model",
        workload=workload,
        write_concern=write_concern,
        time_limit_s=6,
        rate=100,
        seed=seed,
    )
    results = checked.results
    failed = {n: v for n, v in results.claims.items() if v.as_required().valid is False}
    assert failed
    for name, verdict in failed.items():
        assert_one_counterexample(name, verdict, checked.recorded)
    if results.valid is False:
        first = next(each for each in results.violations if results.claims[each.claim].judged)
        assert results.why == f"{first.claim}: {results.claims[first.claim].why}"
    assert "key 1000000" not in f"{results.why} {results.headline} {[*failed.values()]}"

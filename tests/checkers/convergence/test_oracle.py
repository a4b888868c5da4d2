"""Random histories of sets and counters, compared with brute force and with linearizability."""

from collections import Counter
from itertools import chain, combinations, pairwise
from random import Random

import pytest

from harness.checkers import convergence, linearizability
from harness.checkers.convergence.counters import SubsetSums
from harness.history import History, Op
from harness.history.operations import Pair
from harness.models import counter
from harness.models.set import Set
from tests.support.exploration import seeds


def subsets(items: list) -> list[tuple]:
    return list(chain.from_iterable(combinations(items, n) for n in range(len(items) + 1)))


def generate(rng: Random, *, is_set: bool) -> tuple[History, set[int]]:
    """Return a history of three clients with some wrong reads, and the indexes of its final
    reads."""
    history, marks, applied, late = History(), set(), [], []
    todo = [rng.choice(["add", "add", "read"]) for _ in range(rng.randint(1, 6))]
    todo += ["final"] * rng.randint(0, 3) + ["add"] * (rng.random() < 0.1)
    marked, processes, pending = rng.random() < 0.7, [0, 1, 2], {}
    while todo or pending:
        slot, at = rng.randrange(3), len(history)
        if late and rng.random() < 0.2:
            applied.append(late.pop())
        if slot not in pending:
            if not todo or (todo[0] == "final" and pending and rng.random() < 0.8):
                continue
            f = todo.pop(0)
            marks |= {at} if f == "final" and marked else set()
            f, value = ("add", rng.randint(-2, 4)) if f == "add" else ("read", None)
            pending[slot] = Op(at, at, "invoke", processes[slot], f, value)
            history.append(pending[slot])
            continue
        op, outcome = pending.pop(slot), rng.choice(["ok"] * 5 + ["info", "info", "fail"])
        value = op.value
        if op.f == "add" and outcome != "fail":
            (applied if outcome == "ok" else late).append(value)
        elif op.f == "read" and outcome == "ok":
            seen = [v for v in applied if rng.random() < 0.9]
            seen += [v for v in late if rng.random() < 0.4]
            extra = [rng.randint(-2, 4)] * (rng.random() < 0.05)
            value = [*set(seen), *extra] if is_set else sum(seen + extra)
        history.append(Op(at, at, outcome, op.process, op.f, value))
        processes[slot] += 3 * (outcome == "info")
    return history, marks


def completes_before(a: Pair, b: Pair) -> bool:
    return a.type == "ok" and a.done.index < b.invoke.index


def state_after_adds(adds: tuple[Pair, ...], is_set: bool) -> object:
    return sorted({a.value for a in adds}) if is_set else sum(a.value for a in adds)


def normalized_result(read: Pair) -> object:
    return sorted(read.value) if isinstance(read.value, list) else read.value


def explanations(read: Pair, adds: list[Pair], is_set: bool, *, final: bool) -> list[tuple]:
    """Return the subsets of the adds that a read may have observed."""
    possible = [a for a in adds if not completes_before(read, a)]
    return [
        chosen
        for chosen in subsets(possible)
        if state_after_adds(chosen, is_set) == normalized_result(read)
        and not (final and any(completes_before(a, read) and a not in chosen for a in adds))
    ]


def has_provable_violation(
    adds: list[Pair], reads: list[Pair], finals: list[Pair], is_set: bool
) -> bool:
    """Return whether some read is impossible, or the final reads contradict each other."""
    if any(not explanations(r, adds, is_set, final=r in finals) for r in reads):
        return True
    if is_set:
        return any(
            not set(r.value) <= set(f.value)
            and (completes_before(r, f) or (r in finals and _has_extra_elements(f, r)))
            for r in reads
            for f in finals
        )
    options = {f.invoke.index: explanations(f, adds, is_set, final=True) for f in finals}
    return any(
        not any(
            all(x in two for x in one)
            or (not completes_before(a, b) and all(x in one for x in two))
            for one in options[a.invoke.index]
            for two in options[b.invoke.index]
        )
        for a, b in pairwise(finals)
    )


def _has_extra_elements(a: Pair, b: Pair) -> bool:
    return not set(a.value) <= set(b.value)


@pytest.mark.slow
@pytest.mark.parametrize("model", ["g-set", "pn-counter"])
def test_verdicts_agree_with_brute_force(model: str) -> None:
    is_set, outcomes = model == "g-set", Counter()
    for seed in seeds(800, 10_000):
        history, marks = generate(Random(seed), is_set=is_set)
        pairs = history.pairs()
        adds = [p for p in pairs if p.invoke.f == "add" and p.type != "fail"]
        reads = [p for p in pairs if p.invoke.f == "read" and p.type == "ok"]
        finals = [r for r in reads if r.invoke.index in marks] if marks else reads[-1:]
        quiescent = all(
            completes_before(a, f) if a.type == "ok" else a.invoke.index < f.invoke.index
            for a in adds
            for f in finals
        )
        if not (is_set or marks or quiescent):
            finals = []
        verdict = convergence.check(pairs, model, final_reads=marks)
        proof = has_provable_violation(adds, reads, finals, is_set)
        agree = bool(finals) and all(
            normalized_result(f) == normalized_result(finals[0]) for f in finals
        )
        outcomes[verdict.valid] += 1
        if verdict.valid is False:
            assert proof, seed
        elif is_set:
            assert not proof, seed
        elif quiescent:  # a counter's non-final reads are only checked against a range
            assert all(explanations(f, adds, is_set, final=True) for f in finals), seed
        if verdict.valid is True:
            acknowledged = [a for a in adds if a.type == "ok"]
            found = explanations(finals[0], adds, is_set, final=True)
            assert agree, seed
            if is_set:
                assert {a.value for a in acknowledged} <= set(finals[0].value), seed
            else:
                assert any(all(a in chosen for a in acknowledged) for chosen in found), seed
        elif marks and quiescent and agree and not proof and any(a.type == "ok" for a in adds):
            # The only undecided case is an element that was first read after the final reads.
            assert is_set, seed
            assert any(_has_extra_elements(r, finals[0]) for r in reads), seed
        if verdict.valid is False:
            stronger = Set() if is_set else counter.Counter()
            assert linearizability.check(history, stronger).valid is False, seed
    assert min(outcomes[each] for each in (True, False, "unknown")) > 60


@pytest.mark.parametrize("largest", [6, 10**15])
def test_subset_sums_agree_with_brute_force(largest: int) -> None:
    for seed in seeds(150):
        rng = Random(seed)
        pool = [rng.randint(-largest, largest) for _ in range(4)]
        amounts = rng.choices(pool, k=rng.randint(0, 8))
        expected, sums = {sum(chosen) for chosen in subsets(amounts)}, SubsetSums(amounts)
        for total in {each + offset for each in expected for offset in (-1, 0, 1)}:
            assert sums.has(total) is (total in expected), seed


def test_subset_sums_stay_tractable_for_many_or_large_amounts() -> None:
    many = SubsetSums([5, -7] * 50_000)
    assert (many.has(1), many.has(many.most - 1)) == (True, False)
    rng = Random(0)
    large = [rng.randrange(10**17, 10**18) for _ in range(200)]
    assert SubsetSums(large[:34]).has(1) is False
    assert SubsetSums(large).has(sum(large[50:150])) is None

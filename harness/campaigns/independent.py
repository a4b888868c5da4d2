"""Decides which violations of a run suggest separate bugs, and which counterexamples are equal.

Both are heuristics for grouping. They affect no verdict, and a run's report shows all violations.
A baseline may accept a known bug, so `follows_from` attributes a violation to one only on evidence.
"""

import hashlib
import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.judging.violations import Violation
from harness.violations import RANKS

# If one type of violation has more causes in a run, the causes are incidental: a replica that
# misses a part of the replication stream differs after every kind of command.
MAX_CAUSES: Final = 3

KeysOf = Callable[[int], Iterable[str]]  # returns the keys of the operation with a history index


def without_incidental_causes(found: Sequence[Violation]) -> list[Violation]:
    """Return the violations of a run, without the causes of a type that has too many."""

    def is_incidental(each: Violation) -> bool:
        causes = {v.cause for v in found if (v.claim, v.id) == (each.claim, each.id)}
        return each.rank != "crash" and not each.reproduction and len(causes) > MAX_CAUSES

    return [replace(each, cause="") if is_incidental(each) else each for each in found]


def follows_from(violation: Violation, known: Violation, keys_of: KeysOf) -> bool:
    """Return whether the run shows that a violation is another symptom of a known bug.

    Unlike in `independent_violations`, it is not enough that both occurred in one run.
    """
    if violation.rank == "crash" or violation.reproduction or violation.claim == known.claim:
        return False
    # One anomaly fails several checks, but it does not explain a more harmful one.
    keys = _keys(violation, keys_of)
    is_milder = RANKS.index(violation.rank) >= RANKS.index(known.rank)
    return is_milder and bool(keys) and keys <= _keys(known, keys_of)


def _keys(violation: Violation, keys_of: KeysOf) -> set[str]:
    used = (key for op in violation.operations for key in keys_of(op.index))
    return {*map(str, violation.keys), *used}


def independent_violations(found: Sequence[Violation], keys_of: KeysOf) -> list[Violation]:
    """Return the violations that are not likely consequences of more severe ones.

    Every crash and every minimized counterexample counts. Other violations are consequences if
    they follow a violation without a specific cause (such as a lost write), share a key with an
    earlier violation, or concern no key and either have no cause or follow a crash.

    Args:
        found: The violations of a run, the most severe first.
        keys_of: Returns the keys of the operation with a history index.
    """
    selected: dict[tuple[str, str, str], Violation] = {}
    affected: set[str] = set()
    explains_rest = False
    for each in without_incidental_causes(found):
        if each.rank != "crash" and not each.reproduction:
            keys = _keys(each, keys_of)
            is_specific = keys or (each.cause and found[0].rank != "crash")
            is_consequence = explains_rest or not is_specific or not affected.isdisjoint(keys)
            affected |= keys
            if selected and is_consequence:
                continue
            explains_rest = not each.cause
        selected.setdefault((each.claim, each.id, each.cause), each)
    return list(selected.values())


def fingerprint(lines: Iterable[str], keys: Iterable[Any] = ()) -> str:
    """Return a digest of a minimized counterexample; empty if it has only `#` comments.

    Keys and numbers are renamed in the order of their appearance, so `SET a 7, GET a` equals
    `SET b 9, GET b` but not `SET a 7, GET b`.
    """
    text = "\n".join(line for line in lines if not line.startswith("#"))
    pattern = "|".join([*(rf"(?<!\S){re.escape(str(key))}(?!\S)" for key in keys), r"\d+"])
    names: dict[str, int] = {}
    text = re.sub(pattern, lambda match: str(names.setdefault(match[0], len(names))), text)
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16] if text else ""

"""The resource that a lock protects."""

import random
from collections import Counter

import pytest

from harness.checkers.datatypes.locked_resource import RetainedUpdates
from tests.support.history_builders import acquire_row, overlapping, release_row


@pytest.mark.parametrize(
    ("fenced", "owners_per_token", "verdicts"),
    [
        (False, 1, {False, "unknown"}),
        (True, 1, {True, "unknown"}),
        (True, 2, {True, False, "unknown"}),
    ],
)
def test_the_replay_agrees_with_a_real_set(
    fenced: bool, owners_per_token: int, verdicts: set
) -> None:
    rng, seen = random.Random(1), Counter()
    for _ in range(100):
        turns = list(range(rng.randint(2, 5))) * 2
        rng.shuffle(turns)
        rows, stored, copies, accepted, highest = [], set(), {}, set(), 0
        for time, owner in enumerate(turns):
            token = 1 + owner // owners_per_token
            highest = max(highest, token)
            if owner not in copies:
                copies[owner] = stored
                rows.append(acquire_row(owner, token, 0, 10 * time + 1))
                continue
            outcome = rng.choice(["ok", "fail", "info"])
            rows.append(release_row(owner, 10 * time, 200, outcome))
            if not fenced or token == highest:
                stored = copies[owner] | {owner}
                accepted.add(owner)
        verdict = RetainedUpdates(5, checks_tokens=fenced).check(overlapping(rows))
        assert verdict.evidence["updates"] == len(accepted)
        assert verdict.evidence["lost_updates"] == len(accepted - stored)
        assert (verdict.valid is False) == (accepted != stored)
        seen[verdict.valid] += 1
    assert seen.keys() == verdicts


@pytest.mark.parametrize(("successor_writes", "writer", "loser"), [(220, 1, 2), (320, 2, 1)])
def test_the_summary_names_the_stale_owner(successor_writes: int, writer: int, loser: int) -> None:
    rows = [
        acquire_row(1, 1, 0, 10),
        acquire_row(2, 2, 200, 210),
        release_row(1, 300, 310, held=False),
        release_row(2, successor_writes, 330),
    ]
    verdict = RetainedUpdates(150, checks_tokens=False).check(overlapping(rows))
    assert [each["summary"] for each in verdict.evidence["findings"]] == [
        f"owner {writer} overwrote the update of owner {loser}; owner 1 wrote 300 ms after "
        "requesting a lease of 150 ms"
    ]

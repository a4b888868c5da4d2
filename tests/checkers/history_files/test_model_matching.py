"""The verdict of `harness check --model all` when some models could not be decided."""

from pathlib import Path

import pytest

from harness.checkers.budget import BudgetExceeded
from harness.checkers.history_files import model_matching
from harness.checkers.history_files.check import HistoryFileOptions
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.schema.reasons import Reason
from tests.support.histories.files import jsonl

INVALID_QUEUE_HISTORY = jsonl((0, "ok", "enqueue", 1), (1, "ok", "dequeue", None, 2))


def check_with_undecided_models(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *undecided: str
) -> Verdict:
    """Check an invalid queue history against all models. The `undecided` models time out."""
    path, check = tmp_path / "a.jsonl", model_matching.check_model
    path.write_text(INVALID_QUEUE_HISTORY)

    def check_model(subject: object, model: str, meter: object) -> Verdict:
        if model in undecided:
            raise BudgetExceeded("time")
        return check(subject, model, meter)

    monkeypatch.setattr(model_matching, "check_model", check_model)
    monkeypatch.setattr(
        model_matching._ModelMatcher, "_check_consistency_models", lambda *_, **__: {}
    )
    return model_matching.check_all(path, HistoryFileOptions(model="all", seconds=300)).verdict


def test_none_holds_only_if_all_were_refuted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    verdict = check_with_undecided_models(tmp_path, monkeypatch)
    assert verdict.valid is False
    assert verdict.why.endswith("; none of them holds")


def test_one_undecided_model_makes_the_verdict_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A violation of the weaker model would also refute the unordered queue.
    undecided = "unordered-queue", "at-least-once-queue"
    verdict = check_with_undecided_models(tmp_path, monkeypatch, *undecided)
    assert verdict.valid == UNKNOWN
    assert verdict.reasons == (Reason.BUDGET,)
    assert verdict.why.endswith(
        f"; the history is not known to satisfy any of them; not decided: {', '.join(undecided)}"
    )

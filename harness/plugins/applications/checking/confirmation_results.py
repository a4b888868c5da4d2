"""Adds the stored results of confirmation replays to verdicts, so checking needs no server.

A confirmation replay sends a counterexample's commands to a fault-free server, to distinguish a
real violation from a defect in the model.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.account.lost_writes import FindsLostWrites
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.event_types.observations import BlindSpot
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.formatting import describe_command, describe_reply
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.history.application import Replayed
from harness.redis.checkers.newer_servers import unknown_if_newer
from harness.violations.checks import observations_of
from harness.wording.sentences import format_count

MEASURED: Final = "measured"  # the `confirmation` of a loss that does not rest on the model


def model_defects(recorded: Recorded) -> list[int]:
    """Return the history indexes of the operations whose replies the model wrongly rejects.

    A confirmation replay identifies such an operation: a fault-free server returns the same reply.
    """
    replies = (reply for event in recorded.events.of(Replayed) for reply in event.what.replies)
    return sorted({reply.index for reply in replies if reply.outcome == "model-defect"})


def without_model_defects(operations: list[AppOperation], recorded: Recorded) -> list[AppOperation]:
    """Return the operations, with those that the model gets wrong treated as unmodelled commands.

    Such an operation makes the values of its keys unknown. Violations on other keys are still
    found, and so are violations on the same keys once their values are known again.
    """
    defects = set(model_defects(recorded))
    if not defects:
        return operations
    return [_as_unmodelled_operation(op) if op.call in defects else op for op in operations]


def _as_unmodelled_operation(op: AppOperation) -> AppOperation:
    """Return a copy of an operation as an `other` operation, which makes its keys unknown."""
    keys = tuple((key.decode("latin-1"),) for key in sorted(op.keys))
    return replace(op, f="other", value=op.value._replace(reply=keys))


class WithConfirmation:
    """Wraps a checker, and adds to its verdict whether a real server confirmed the violation.

    The confirmation replays the counterexample on a fault-free server. A verdict without a
    violation becomes unknown if that replay revealed a defect in the model. With `model`, a
    server that is newer than that model fails only if the replay confirmed the violation.
    """

    def __init__(self, checker: Checker, model: Any = None) -> None:
        self._checker, self._model = checker, model
        self.relies_on = observations_of(checker)

    def could_hide(self, spot: BlindSpot, recorded: Recorded) -> bool:
        return not hasattr(self._checker, "could_hide") or self._checker.could_hide(spot, recorded)

    def lost_writes(self, recorded: Recorded, /) -> Sequence[Pair] | None:
        checker = self._checker
        return checker.lost_writes(recorded) if isinstance(checker, FindsLostWrites) else None

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict = self._checker.check(recorded)
        defects = model_defects(recorded)
        if defects:
            verdict = replace(verdict, evidence={**verdict.evidence, "model_defects": defects})
        if verdict.evidence.get("confirmation") == MEASURED:
            return replace(
                verdict, why=f"{verdict.why}; the positions of the writes prove the loss"
            )
        if verdict.valid is False:
            outcome, text = _confirmation_outcome(recorded)
            evidence = {**verdict.evidence, "confirmation": outcome}
            verdict = replace(verdict, why=f"{verdict.why}; {text}", evidence=evidence)
            is_proven = outcome == "confirmed" or self._model is None
            return verdict if is_proven else unknown_if_newer(verdict, self._model)
        if (strict := verdict.strict) and strict.valid is False and recorded.events.of(Replayed):
            why = f"{strict.why}; {_confirmation_outcome(recorded)[1]}"
            verdict = replace(verdict, strict=replace(strict, why=why))
        if not defects:
            return verdict
        first = recorded.by_index[defects[0]]
        why = (
            f"the harness's model of the server is wrong about "
            f"{format_count(len(defects), 'reply', 'replies')}: {describe_command(first)} returned "
            f"{describe_reply(first)}, which the model rejects, but a fault-free server of the "
            "same binary returns it too"
        )
        return replace(verdict, valid=UNKNOWN, why=why, reasons=(Reason.HARNESS_PROBLEM,))


def _confirmation_outcome(recorded: Recorded) -> tuple[str, str]:
    """Return the outcome of the last replay of a counterexample on a fault-free server.

    The second result is a clause that describes the outcome.
    """
    events = recorded.events.of(Replayed)
    last = events[-1].what if events else Replayed(skipped="the history contains no replay")
    outcomes = Counter(reply.outcome for reply in last.replies)
    if confirmed := outcomes["confirmed"]:
        many = format_count(confirmed, "counterexample")
        return "confirmed", f"a replay on a fault-free server confirmed {many} of this run"
    if last.skipped is not None and not last.operations:
        return "skipped", f"confirmation on a fault-free server was skipped: {last.skipped}"
    detail = "" if last.skipped is None else f" ({last.skipped})"
    return "inconclusive", f"a replay on a fault-free server was inconclusive{detail}"

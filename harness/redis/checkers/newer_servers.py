"""A server that is newer than the model may have changed a reply on purpose."""

from typing import Any, Final

from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.schema.reasons import Reason

NEWER_SERVER: Final = (
    "the server is newer than the harness's model, and may have changed a reply on purpose; to "
    "require the replies of an earlier version, name it in --answers-as"
)


def unknown_if_newer(verdict: Verdict, model: Any) -> Verdict:
    """Make a failure that rests on the model unknown if the model lacks the server's version."""
    if verdict.valid is not False or not model.is_too_new:
        return verdict
    return unproven(verdict, NEWER_SERVER)


def unproven(failed: Verdict, explanation: str) -> Verdict:
    """Return an unknown verdict with the findings of a failure, and their innocent explanation."""
    why = f"{failed.why}; {explanation}"
    return replace(failed, valid=UNKNOWN, why=why, reasons=(Reason.INSUFFICIENT_EVIDENCE,))

"""Makes a passed check unknown if something that the run could not see may have hidden a violation.

This is the only place that applies that rule, so a check cannot forget it. A check's definition,
or a user's attribute `relies_on`, lists the kinds of observation that it needs. A checker's
optional method `could_hide(spot, recorded)` returns whether a blind spot of such a kind matters.

A failed check stays failed, because its proof consists of what the run did observe.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import structs, to_builtins

from harness.checkers.health.stalls import Stalls
from harness.checkers.scope import blind_spots_of_faults
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.event_types.observations import (
    OBSERVATIONS,
    TIMING,
    UNREACHABLE_REPLICAS,
    BlindSpot,
)
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.reasons import Reason
from harness.violations.checks import definition_of, observations_of
from harness.wording.sentences import format_count

MAX_LISTED: Final = 3


def blind_spots_of(recorded: Recorded) -> list[BlindSpot]:
    """Return the run's blind spots, including those that faults and stalls imply."""
    return [
        *(event.what for event in recorded.events.of(BlindSpot)),
        *blind_spots_of_faults(recorded),
        *Stalls(recorded).blind_spots(),
    ]


def apply_blind_spots(
    verdicts: Mapping[str, Verdict], checkers: Mapping[str, Checker], recorded: Recorded
) -> tuple[dict[str, Verdict], list[str]]:
    """Return the adjusted verdicts, and warnings about the blind spots that changed no result."""
    spots, adjusted = blind_spots_of(recorded), dict(verdicts)
    reported: set[BlindSpot] = set()
    for name, verdict in verdicts.items():
        if verdict.valid is not True:
            continue
        relevant = [spot for spot in spots if _could_change(checkers[name], spot, recorded)]
        if not relevant:
            continue
        why = "; ".join(_describe(relevant))
        codes = {
            Reason.OVERLOAD if s.observation == TIMING else Reason.BLIND_SPOT for s in relevant
        }
        reasons = tuple(reason for reason in Reason if reason in codes)
        definition = definition_of(checkers[name])
        on_request = definition is not None and definition.observes_on_request
        if not verdict.is_measurement and not on_request:
            # No user can reach the replicas that a provider hides, so they decide only on request.
            decides = any(spot.observation != UNREACHABLE_REPLICAS for spot in relevant)
            reported.update(relevant if decides else ())
            adjusted[name] = structs.replace(
                verdict,
                valid=UNKNOWN,
                judged=verdict.judged and decides,
                why=why,
                reasons=reasons,
                evidence={**verdict.evidence, "blind_spots": to_builtins(relevant)},
            )
        elif verdict.strict is None or verdict.strict.valid is True:
            # The check keeps its result, but --gate or --fail-on can make it required later.
            adjusted[name] = structs.replace(
                verdict, strict=StrictResult(valid=UNKNOWN, why=why, reasons=reasons)
            )
    # Short stalls are normal, and an overloaded run has its own warning.
    others = [spot for spot in spots if spot not in reported and spot.observation != TIMING]
    return adjusted, _describe(others)


def _could_change(checker: Checker, spot: BlindSpot, recorded: Recorded) -> bool:
    if spot.observation not in OBSERVATIONS:  # a plug-in or a later release recorded it
        return True
    if spot.observation not in observations_of(checker):
        return False
    return not hasattr(checker, "could_hide") or checker.could_hide(spot, recorded)


def _describe(spots: Sequence[BlindSpot]) -> list[str]:
    texts = list(dict.fromkeys(spot.what for spot in spots))
    if omitted := len(texts[MAX_LISTED:]):
        texts[MAX_LISTED:] = [f"the history lists {format_count(omitted, 'more blind spot')}"]
    return texts

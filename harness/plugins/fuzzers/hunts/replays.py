"""Replays a counterexample of the workload `commands` on the model, with and without a bug.

A bug explains the counterexample if its last reply is wrong without the bug, and right with it.
Operations are replayed in the order of their completions, so an unusual order prevents a match.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from harness.campaigns.clues import FailureFacts
from harness.history.columns import freeze
from harness.history.operations import Pair
from harness.history.values.keyed_values import payload_of
from harness.models.base import INCONSISTENT
from harness.redis.symptoms.logs import episodes, without
from harness.registry import load

_INT64_MAX: Final = 2**63 - 1
_REWRITING: Final = "Background append only file rewriting started"
_REWRITTEN: Final = "Background AOF rewrite finished successfully"
_LOADED_REWRITE: Final = (
    f"{_REWRITING}{without(_REWRITING)}{_REWRITTEN}{without(_REWRITTEN)}"
    r"DB loaded from base file \S+\.base\.aof"
)


class _Step(NamedTuple):
    """An operation as the model takes it. Its time is that of its completion, in ns."""

    time: int
    f: str
    value: Any
    has_reply: bool = True


def dropped_pending_entries_explain(failure: FailureFacts) -> bool:
    """Test a server that forgets the pending entries that were deleted before a loaded rewrite."""

    def with_bug(model: Any, steps: list[_Step]) -> list[_Step]:
        keys = {k for step in steps if step.f == "write" for k in model.keys_of(step.value[0])}
        drops = []
        for _, rewritten, loaded in episodes(failure, _LOADED_REWRITE):
            if loaded < steps[-1].time:
                state = _state_after(model, [step for step in steps if step.time < rewritten])
                drops += [
                    _Step(loaded, "write", (("XACK", *entry), None), has_reply=False)
                    for entry in _deleted_pending_entries(model, state, sorted(keys))
                ]
        return sorted(steps + drops, key=lambda step: step.time)

    return _explains(failure, with_bug)


def wrong_saturation_explains(failure: FailureFacts) -> bool:
    """Test a server that executes each BITFIELD as `saturated_upwards` rewrites it."""

    def rewritten(value: Any) -> Any:
        if not isinstance(value, tuple):
            return value
        is_command = value[:1] == ("BITFIELD",) and all(isinstance(each, str) for each in value)
        return saturated_upwards(value) if is_command else tuple(map(rewritten, value))

    return _explains(
        failure, lambda _, steps: [s._replace(value=rewritten(s.value)) for s in steps]
    )


def absence_explains(failure: FailureFacts, writes: Sequence[Pair]) -> bool:
    """Test a server on which some acknowledged writes have no effect."""
    times = {each.outcome.time for each in writes}
    return _explains(
        failure, lambda _, steps: [*(s for s in steps[:-1] if s.time not in times), steps[-1]]
    )


def saturated_upwards(command: Sequence[str]) -> tuple[str, ...]:
    """Return a BITFIELD that has, on a correct server, the effect of `command` on a faulty server.

    The server subtracts the value from the field's maximum in 64 bits. If the difference overflows,
    the value counts as too large.
    """
    result, mode = [*command], "WRAP"
    for at, argument in enumerate(command[2:-1], 2):
        if argument.upper() == "OVERFLOW":
            mode = command[at + 1].upper()
        found = re.fullmatch(r"(?i:SET) i([1-9]\d?) \S+ (-\d+)", " ".join(command[at : at + 4]))
        if found and mode == "SAT" and (bits := int(found[1])) < 64:
            is_overflow = 2 ** (bits - 1) - 1 - int(found[2]) > _INT64_MAX
            result[at + 3] = str(_INT64_MAX) if is_overflow else found[2]
    return tuple(result)


def _deleted_pending_entries(
    model: Any, state: Any, keys: Sequence[str]
) -> Iterator[tuple[str, str, str]]:
    """Yield the key, the group and the id of each pending entry that its stream lacks."""
    for key in keys:
        if stream := model.contents(state, key):
            for group in stream.groups:
                yield from ((key, group.name, id) for id in group.pending if id not in stream.items)


def _explains(failure: FailureFacts, with_bug: Callable[[Any, list[_Step]], list[_Step]]) -> bool:
    if failure.workload != "commands" or failure.check != "linearizable":
        return False
    steps = [
        _Step(
            pair.done.time if pair.done and pair.type == "ok" else pair.invoke.time,
            pair.invoke.f,
            freeze(payload_of(pair.outcome)),
            has_reply=pair.type == "ok",
        )
        for pair in failure.operations
        if pair.type != "fail"
    ]
    if not steps:
        return False
    steps.sort(key=lambda step: step.time)
    model = load("harness.models", "redis").of(failure.server)
    changed = with_bug(model, steps)
    return changed != steps and _ends_right(model, changed) and not _ends_right(model, steps)


def _state_after(model: Any, steps: Sequence[_Step]) -> Any:
    state = model.init()
    for step in steps:
        state = model.followed(state, step.f, step.value)
    return state


def _ends_right(model: Any, steps: Sequence[_Step]) -> bool:
    *earlier, last = steps
    state = _state_after(model, earlier)
    return model.step(state, last.f, last.value, last.has_reply) is not INCONSISTENT

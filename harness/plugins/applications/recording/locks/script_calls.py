"""Translates a call of a script into its effects on locks, from its trace or else its source."""

from collections.abc import Iterator, Sequence
from typing import Final

from harness.plugins.applications.recording.locks.commands import (
    IRRELEVANT,
    NULLS,
    OK,
    ZERO,
    duration,
    effects_of,
)
from harness.plugins.applications.recording.locks.effects import (
    Attempt,
    Change,
    Effect,
    Flush,
    Outcome,
)
from harness.plugins.applications.recording.locks.script_shapes import Shape
from harness.plugins.applications.recording.reply_matching import Trace
from harness.redis.resp import Command

# The errors with which a server refuses a script, or the script's first write.
_REFUSALS: Final = (b"-NOSCRIPT", b"-MOVED", b"-ASK", b"-LOADING", b"-CLUSTERDOWN", b"-READONLY")
_ONE: Final = b":1\r\n"


def script_effects(
    name: str, words: Command, reply: bytes | None, trace: Trace | None, shape: Shape
) -> Sequence[Effect]:
    """Return the effects of one call of the script `name`."""
    count = int(words[2]) if words[2].isdigit() and len(words[2]) < 10 else 0
    keys, arguments = words[3 : 3 + count], words[3 + count :]
    is_refused = reply is not None and reply.startswith(_REFUSALS)
    effects: list[Effect] = []
    if trace is not None and reply is not None and reply[0] not in b"-!":
        effects += _traced(name, arguments, reply, trace, shape)
    elif not is_refused and not (shape.is_conditional and reply == ZERO):
        effects += _untraced(keys, arguments, reply, shape)
    if not effects and shape.is_conditional:
        # A holder has finished when it tries to release, or learns that it has lost the lock.
        has_lost = shape.expiry_unit and (reply == ZERO or reply in NULLS)
        if shape.deletes or has_lost:
            for key in keys:
                effects.append(Change(key, "refused", 0, arguments, shape.deletes, True))
    return effects


def _traced(
    script: str, arguments: Command, reply: bytes, trace: Trace, shape: Shape
) -> Iterator[Effect]:
    is_positive = reply == OK or (reply[:1] == b":" and reply[1:2] not in b"-0")
    tested: set[bytes] = set()
    attempts: dict[bytes, Attempt] = {}
    for words in trace:
        name = words[0].upper()
        if name in IRRELEVANT:
            if name == b"EXISTS":
                tested.update(words[1:])
            elif name == b"SELECT":  # the later commands concern the keys of another database
                yield Flush(True)
                return
            continue
        for effect in effects_of(name, words, OK if name == b"SET" else _ONE):
            if isinstance(effect, Attempt):
                effect.outcome, effect.script = _attempt_outcome(reply, is_positive, shape), script
                attempts[effect.key] = effect
            elif isinstance(effect, Flush):
                yield effect
            elif name == b"SET" and shape.sets_if_absent and effect.key in tested and effect.ttl:
                outcome: Outcome = "done" if is_positive else "maybe"
                attempts[effect.key] = Attempt(effect.key, words[2], effect.ttl, outcome, script)
            else:
                attempt = attempts.get(effect.key)
                if attempt is not None and attempt.outcome == "done":
                    attempt.ttl = effect.ttl  # as in SETNX followed by PEXPIRE
                    continue
                if not effect.overwrites:
                    effect.tokens, effect.is_conditional = arguments, shape.is_conditional
                yield effect
    for attempt in attempts.values():
        if attempt.outcome == "done" and len(attempts) > 1 and not shape.sets_if_absent:
            attempt.outcome = "maybe"  # one reply cannot describe several SET NX
        yield attempt


def _attempt_outcome(reply: bytes, is_positive: bool, shape: Shape) -> Outcome:
    if not shape.reports_success:
        return "maybe"
    return "done" if is_positive else "refused" if reply == ZERO or reply in NULLS else "maybe"


def _untraced(
    keys: Command, arguments: Command, reply: bytes | None, shape: Shape
) -> Iterator[Effect]:
    is_answered = reply is not None and reply[0] not in b"-!"
    if shape.may_acquire and is_answered:
        yield from (Attempt(key, b"", 0, "maybe") for key in keys)
    if not shape.may_change:
        return
    if not shape.is_conditional:
        # A script may also take a key from its other arguments.
        yield from (Change(key, "maybe") for key in (*keys, *arguments))
        return
    ttl = 0
    if shape.expiry_unit and not shape.deletes:  # lock libraries pass the token, then the TTL
        ttl = duration(arguments[1], shape.expiry_unit) if len(arguments) > 1 else 0
    outcome: Outcome = "done" if is_answered and (ttl or shape.deletes) else "maybe"
    for key in keys:
        yield Change(key, outcome, ttl, arguments, shape.deletes, True, may_add=True)

"""Names the differences between the transcripts of two binaries.

The title of a difference is its identity. A difference of form, such as a new error text, has the
same title for all commands, and hides no other difference. The same holds for the signals of a
key's expiry or lookup, which any command triggers. A difference in tracking names the connection's
mode, and any other title names its command.
"""

import contextlib
import functools
import re
import textwrap
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Literal, NamedTuple

from harness.plugins.fuzzers.differential.actions import name_of
from harness.plugins.fuzzers.differential.events import command_family
from harness.plugins.fuzzers.differential.generation.contexts import NO_TOUCH, REPLY_OFF
from harness.plugins.fuzzers.differential.reply_rules import NOTE, describe, is_error, parts_of
from harness.plugins.fuzzers.differential.transcripts import (
    INVALIDATIONS,
    NOTIFICATIONS,
    WATCH,
    Step,
    Transcript,
)
from harness.plugins.fuzzers.differential.variation import Deviation, Samples
from harness.redis.resp import Command, Tree, parse_tree

Harm = Literal["protocol", "data", "reply", "signal", "form"]
REPLY, STATE = "reply", "state"
_PUSHES, _ACCESS = "pushes", "access"
_INVALIDATE: Final = b">2\r\n$10\r\ninvalidate\r\n"
_NO_KEY: Final[Tree] = (ord("$"), b"none")
_ARRAY: Final = ord("*")
_UNFINISHED: Final[Tree] = (NOTE, b"an unfinished reply")
_EXTRA: Final[Tree] = (NOTE, b"an extra reply")
_NO_PUSH: Final[Tree] = (NOTE, b"no push")
_TYPES: Final = {
    "+": "a status",
    "-": "an error",
    ":": "an integer",
    "$": "a string",
    "*": "an array",
    ",": "a double",
    "%": "a map",
    "~": "a set",
    "#": "a boolean",
    "=": "a verbatim string",
}
_UNKNOWN_COMMAND: Final = re.compile(rb"(?i)ERR unknown (command|subcommand ')")
# The parts of an error that repeat the call.
_ECHOED: Final = re.compile(r"(?s)(?<!\w)['`\"].*['`\"]|(?<=: ).*|-?\b\d[\d.e+-]*|\w+ HELP")
# Fields of a key's state on which any later command may depend, unlike a stream's counters.
_CONTENTS: Final = ("", "type", "value", "length", "entries")
TTL_FIELDS: Final = ("ttl", "field-ttls")
# The code that looks up and stores keys sends these events for all commands.
_GENERIC_EVENTS: Final = frozenset({"keymiss", "new", "overwritten", "type_changed"})
_CACHED_TRANSCRIPTS: Final = 1024


class StepDifference(NamedTuple):
    """A deviation in one part of the transcripts of a step.

    Attributes:
        is_error_text: Both binaries return the same error code, with different texts.
        is_of_expiry: A signal differs for a key that had expired before the step.
        variant_of: The original title, if the difference is grouped by the options of its call.
    """

    step: Step
    part: str
    deviation: Deviation
    harm: Harm
    title: str
    is_error_text: bool = False
    is_of_expiry: bool = False
    variant_of: str = ""


def differences(
    steps: Sequence[Step],
    expected: Sequence[Sequence[Transcript]],
    actual: Sequence[Sequence[Transcript]],
) -> Iterator[tuple[int, StepDifference]]:
    """Yield what differs or varies, by step, without the consequences of earlier differences.

    Args:
        expected, actual: For each instance of a binary, the transcripts of the observed steps.
    """
    diverged: dict[bytes, set[str]] = {}  # the fields that differ, by key
    observed = [(at, step) for at, step in enumerate(steps) if step.is_observed]
    sides = (zip(*side, strict=True) for side in (expected, actual))
    for (at, step), one, other in zip(observed, *sides, strict=True):
        if not diverged and len({*one, *other}) == 1:
            continue
        deviations = _deviations(one, other, len(step.commands), step.opening)
        found = [_named(step, *each, one[0], other[0]) for each in deviations]
        has_pattern = not step.keys or step.call[0].startswith(b"SORT")
        reached = diverged if has_pattern else step.keys
        inherited = {field for key in reached for field in diverged.get(key, ())}
        if one[0].state:
            fields = {d.deviation.field for d in found if d.part == STATE and _lasts(d)}
            diverged |= dict.fromkeys(step.keys, fields)
        if inherited.isdisjoint(_CONTENTS + TTL_FIELDS):
            own = [each for each in found if each.deviation.field not in inherited]
            yield from ((at, each) for each in _causes(own))


def _lasts(found: StepDifference) -> bool:
    """Return whether later commands meet different data, as they also do after a random pop."""
    return _has_effect(found) or (found.deviation.varies and found.deviation.field in _CONTENTS)


def _has_effect(found: StepDifference) -> bool:
    return found.harm != "form" and not found.deviation.varies


def _causes(found: Sequence[StepDifference]) -> list[StepDifference]:
    """Drop consequences: a rejected call writes nothing, and other data causes other signals."""
    for each in found:
        _, _, expected, actual, varies = each.deviation
        is_cause = each.harm == "protocol" or is_error(expected) != is_error(actual)
        if each.part == REPLY and not varies and is_cause:
            return [each]
    effects = sorted(filter(_has_effect, found), key=lambda each: each.part != STATE)
    own = [each for each in effects if not each.is_of_expiry]
    # A write that only one binary makes also explains the signals for an expired key.
    explained = effects if own and own[0].harm != "signal" else own
    return own[:1] + [each for each in found if each not in explained]


def _named(
    step: Step, part: str, deviation: Deviation, one: Transcript, other: Transcript
) -> StepDifference:
    family = command_family(name_of(step.call))
    what, field, expected, actual, _ = deviation
    if title := _form_title(deviation):
        return StepDifference(step, part, deviation, "form", title)
    if title := _error_text_title(deviation, name_of(step.call)):
        return StepDifference(step, part, deviation, "form", title, is_error_text=True)
    if part == STATE:
        if field == "type" and _NO_KEY in (expected, actual):
            field = "a missing key" if actual == _NO_KEY else "an extra key"
        return StepDifference(step, part, deviation, "data", f"{field or 'value'} after {family}")
    if part in (_PUSHES, _ACCESS):
        return StepDifference(step, part, deviation, "signal", _mode_title(step, part, deviation))
    if part != REPLY:
        return _named_signal(step, part, deviation, _events(one), _events(other))
    detail = f"another {field or what}"
    if what == "type" or is_error(actual):
        detail = f"{_type_of(actual)} instead of {_type_of(expected)}"
    harm: Harm = "form" if what == "order" or family == "OBJECT ENCODING" else "reply"
    if any(each in (_UNFINISHED, _EXTRA) for each in (expected, actual)):
        harm = "protocol"
    return StepDifference(step, part, deviation, harm, f"result of {family}: {detail}")


def _mode_title(step: Step, part: str, deviation: Deviation) -> str:
    expected, actual = deviation.expected, deviation.actual
    if part == _PUSHES and _NO_PUSH not in (expected, actual):  # all modes send pushes alike
        return f"{describe(actual)} instead of {describe(expected)}"
    mode = b", ".join(b" ".join(each[1:]) for each in step.opening if each[0] == b"CLIENT").decode()
    if NO_TOUCH in step.opening:
        return f"idle time after {command_family(name_of(step.call))} under CLIENT {mode}"
    return f"{'tracked keys' if part == _ACCESS else part} under CLIENT {mode}"


def _named_signal(
    step: Step, part: str, deviation: Deviation, one: set[str], other: set[str]
) -> StepDifference:
    """Name a difference in a signal, given the keyspace events that each binary sent.

    An event that accompanies others, such as an expiry, comes from code that commands share.
    """
    events = one ^ other if part == NOTIFICATIONS else set()
    title = f"notification {', '.join(sorted(events))}" if events else part
    is_of_expiry = step.has_expired_key and (part != NOTIFICATIONS or events == {"expired"})
    if is_of_expiry:
        signal = describe(deviation.actual) if part == WATCH else title
        title = f"{signal} for a key that has already expired"
    elif not (events and (one & other or events <= _GENERIC_EVENTS)):
        title += f" after {command_family(name_of(step.call))}"
    return StepDifference(step, part, deviation, "signal", title, is_of_expiry=is_of_expiry)


def _form_title(deviation: Deviation) -> str:
    what, field, *_ = deviation
    if what == "notation":
        return "notation of numbers"
    if what == "presence":
        return f"field {field}, which only one binary returns"
    if sum(bool(_UNKNOWN_COMMAND.match(each)) for each in _errors(deviation)) == 1:
        return "commands that only one binary has"
    return ""


def _errors(deviation: Deviation) -> list[bytes]:
    replies = deviation.expected, deviation.actual
    return [each[1] for each in replies if is_error(each) and type(each[1]) is bytes]


def _error_text_title(deviation: Deviation, name: str) -> str:
    errors = _errors(deviation)
    if len(errors) < 2 or _type_of(deviation.expected) != _type_of(deviation.actual):
        return ""
    text = _ECHOED.sub("…", errors[1].decode("latin-1"))
    text = re.sub(rf"(?i)\b{re.escape(name)}\b", "…", text)
    return f"text of the error {textwrap.shorten(text, 60, placeholder=' …')}"


def _type_of(reply: Tree) -> str:
    kind, content = reply
    if is_error(reply) and isinstance(content, bytes):
        code = content.partition(b" ")[0].decode("latin-1")
        return code if code.isupper() else "an error"  # scripts of Redis 6 omit the code
    if content is None or kind in (NOTE, ord("_")):
        return describe(reply)
    return _TYPES.get(chr(kind), f"the type {kind:c}")


@functools.lru_cache(_CACHED_TRANSCRIPTS)
def _deviations(
    expected: Sequence[Transcript],
    actual: Sequence[Transcript],
    replies: int,
    opening: tuple[Command, ...],
) -> list[tuple[str, Deviation]]:
    """Return one deviation of each kind, with the part of the transcripts that contains it."""
    parsers: Sequence[tuple[str, str, Callable[[bytes], Tree]]] = (
        (REPLY, "reply", lambda data: _reply(_parsed(data), replies)),
        (STATE, "state", _state),
        (WATCH, "watch", _watch),
        (NOTIFICATIONS, "messages", _notifications),
        (INVALIDATIONS, "messages", _invalidations),
    )
    if opening:
        parsers = (
            (REPLY, "reply", lambda data: _reply_in_mode(data, replies, opening)),
            (STATE, "state", _state),
            (_PUSHES, "reply", lambda data: _split_pushes(data)[1]),
            (_ACCESS, "watch", _idle_keys if NO_TOUCH in opening else _tracked_keys),
        )
    found: dict[object, tuple[str, Deviation]] = {}
    for part, attribute, parse in parsers:
        sides = [[getattr(each, attribute) for each in side] for side in (expected, actual)]
        if len(distinct := {*sides[0], *sides[1]}) > 1:
            trees = {data: parse(data) for data in distinct}
            one, other = ([trees[data] for data in side] for side in sides)
            for each in Samples(one, other).deviations():
                if (part, each.property) == (STATE, "presence"):
                    continue  # XINFO itself shows a new field, with a clearer script
                found.setdefault((part, each.property, each.field, each.varies), (part, each))
    return list(found.values())


def _parsed(data: bytes) -> list[Tree]:
    replies, at = list[Tree](), 0
    while at < len(data):
        try:
            reply, at = parse_tree(data, at)
        except ValueError:
            return [*replies, _UNFINISHED]
        replies.append(reply if at <= len(data) else _UNFINISHED)
    return replies


def _reply(replies: Sequence[Tree], count: int) -> Tree:
    """Return the reply to a command, or the first error or the result of a transaction."""
    if len(replies) != count:
        return _EXTRA if len(replies) > count else _UNFINISHED
    reply = next(filter(is_error, replies), replies[-1])
    return parts_of(reply)[0] if count > 1 and len(parts_of(reply)) == 1 else reply


def _reply_in_mode(data: bytes, count: int, opening: Sequence[Command]) -> Tree:
    replies = _parsed(_split_pushes(data)[0])
    if REPLY_OFF in opening:
        return _ARRAY, replies
    return next(filter(is_error, replies), None) or _reply(replies[len(opening) :], count)


def _split_pushes(data: bytes) -> tuple[bytes, Tree]:
    """Return the replies without the invalidations, and the position of the first invalidation."""
    pushes = []
    with contextlib.suppress(ValueError):  # until no complete push remains
        while True:
            push, end = parse_tree(data, at := data.index(_INVALIDATE))
            pushes.append((at, "a push" if parts_of(parts_of(push)[1]) else "a push for all keys"))
            data = data[:at] + data[end:]
    if not pushes:
        return data, _NO_PUSH
    at, noun = pushes[0]
    place = "inside" if _UNFINISHED in _parsed(data[:at]) else "before"
    return data, (NOTE, f"{noun} {place if data[at:] else 'after'} the reply".encode())


def _tracked_keys(data: bytes) -> Tree:
    return NOTE, b"%d of the keys tracked" % data.count(_INVALIDATE)


def _idle_keys(data: bytes) -> Tree:
    return NOTE, b"%d of the keys still idle" % data.count(b"\nidle\r")


def _state(data: bytes) -> Tree:
    """Without scripts, a key is read as every type, so the texts of errors are irrelevant."""
    return _ARRAY, [(NOTE, b"an error") if is_error(each) else each for each in _parsed(data)]


def _watch(data: bytes) -> Tree:
    return NOTE, b"no WATCH abort" if data.endswith(b"*0\r\n") else b"a WATCH abort"


def _keyspace_messages(data: bytes) -> list[list[Tree]]:
    """Return the channel and the event of each keyspace notification."""
    return [parts[2:] for parts in map(parts_of, _parsed(data)) if len(parts) == 4]


def _events(transcript: Transcript) -> set[str]:
    names = (name for _, (_, name) in _keyspace_messages(transcript.messages))
    return {name.decode("latin-1") for name in names if isinstance(name, bytes)}


def _notifications(data: bytes) -> Tree:
    messages = _keyspace_messages(data)
    texts = [f"{describe(event)} on {describe(channel)}" for channel, event in messages]
    return _listed("notification", [each.replace("__keyspace@0__:", "") for each in texts])


def _invalidations(data: bytes) -> Tree:
    keys = [parts[1] for parts in map(parts_of, _parsed(data)) if len(parts) == 2]
    return _listed("invalidation", sorted(map(describe, keys)))


def _listed(noun: str, texts: Sequence[str]) -> Tree:
    counted = f"{noun}s" if len(texts) > 1 else noun
    text = f"the {counted} {', '.join(texts)}" if texts else f"no {noun}"
    return NOTE, text.encode()

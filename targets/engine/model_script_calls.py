"""Execution of recorded script calls in a `Keyspace`."""

from __future__ import annotations

import random
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from targets.engine.frozen import Frozen, copied
from targets.engine.model_replies import is_error
from targets.engine.model_scripts import Script
from targets.engine.protocol import Context
from targets.engine.resp import Error

if TYPE_CHECKING:
    from targets.engine.model_keyspace import Keyspace, Sent

SCRIPTS: Final = frozenset({"EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO"})
# Those with which it refuses a script, so that no part of it was executed.
_REFUSED: Final = frozenset(
    {"ASK", "BUSY", "CLUSTERDOWN", "CROSSSLOT", "LOADING", "MASTERDOWN", "MISCONF", "MOVED",
     "NOAUTH", "NOPERM", "NOREPLICAS", "NOSCRIPT", "OOM", "READONLY", "TRYAGAIN"}
)  # fmt: skip
_TIMED: Final = re.compile(rb"(?i)\b(time|p?ttl|p?expiretime)\b")  # commands that tell the time
TIMELESS: Final = 5  # calls of a script after which it is not expected to ask for the time
_NO_CHANCE: Final = random.Random(0)


def run_script(keyspace: Keyspace, sent: Sent) -> bool:
    """Execute a script, which may use keys that it does not declare."""
    command, seen = sent.command, sent.seen
    if is_error(seen) and seen[0][1] in _REFUSED:
        return True
    by_sha = sent.entry.name.startswith("EVALSHA")
    text = keyspace.state.scripts.get(command[1].lower()) if by_sha else command[1]
    if text is None:
        keyspace.forget(sent.keys, sent.entry.name)
        keyspace.strangers = True
        return True

    asks = keyspace.timeless.get(text, 0) < TIMELESS and _TIMED.search(text) is not None
    late = _at_the_latest(keyspace, sent, text) if asks else None
    if late is not None:  # it can't have been executed earlier than this
        sent = sent._replace(called=sent.called - keyspace.slack_ms)
    call = _scripted(keyspace, sent, text, sent.called)
    reply = call.run(command)
    shown = keyspace.shown(sent.words, reply)
    if asks and not call.timed:
        keyspace.timeless[text] = keyspace.timeless.get(text, 0) + 1
    by_time = _differing(keyspace, late[1]) if late is not None and call.timed else ()
    # Versions differ in how they name an error within a script, and it may make up its own.
    fits = (
        not sent.known
        or shown == seen
        or (is_error(shown) and is_error(seen))
        or call.reorders(shown, seen)
        or (late is not None and call.timed and shown != late[0])
    )
    if (
        call.chance
        or (call.timed and late is None)
        or (
            call.listed
            and (keyspace.unknown or keyspace.clustered or keyspace.shared or keyspace.strangers)
        )
        or not keyspace.unknown.isdisjoint(call.needed)
        or (isinstance(reply, Error) and not is_error(seen))
        or (not fits and call.excuses(shown, seen))
    ):
        if not sent.entry.name.endswith("_RO"):
            keyspace.forget({*sent.keys, *call.writes}, sent.entry.name)
            keyspace.strangers = keyspace.strangers or bool(call.writes)
        return True
    lasted = sent.lasted + (0 if late is None else keyspace.slack_ms)
    keyspace.wrote(call.writes, lasted, call.writes.keys() - call.changed)
    keyspace.forget(call.stamped, "XADD in scripts")
    keyspace.forget(keyspace.unknown.intersection(call.writes))
    keyspace.forget(by_time, "the time in scripts")
    return fits


def _scripted(keyspace: Keyspace, sent: Sent, text: bytes, time_ms: int) -> Script:
    def note(key: bytes) -> None:
        if key not in sent.keys and key not in keyspace.used:
            keyspace.used[key] = keyspace.copy(key)

    return Script(keyspace.state, keyspace.commands, Context(time_ms, _NO_CHANCE), text, note)


def _at_the_latest(
    keyspace: Keyspace, sent: Sent, text: bytes
) -> tuple[Any, dict[bytes, Any]] | None:
    """Return what a script would reply, and leave in its keys, if it was executed as late as
    possible; None if nobody knows when that is. What comes out then, and as early as possible,
    came out in between, too."""
    if sent.returned is None:
        return None
    before = {key: keyspace.copy(key) for key in sent.keys}
    end = sent.returned + keyspace.slack_ms + keyspace.spread(sent.keys)
    call = _scripted(keyspace, sent, text, end)
    shown = keyspace.shown(sent.words, call.run(sent.command))
    held = {key: _held(keyspace, key) for key in {*before, *keyspace.used, *call.writes}}
    keyspace.put_back({**keyspace.used, **before})
    return shown, held


def _differing(keyspace: Keyspace, held: Mapping[bytes, Any]) -> list[bytes]:
    """Return the keys that hold something else."""
    return [key for key, value in held.items() if _held(keyspace, key) != value]


def _held(keyspace: Keyspace, key: bytes) -> Any:
    value = keyspace.state.values.get(key)
    return None if value is None else Frozen(copied(value))

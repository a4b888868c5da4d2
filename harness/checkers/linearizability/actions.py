"""What one operation did, in words: `client 1 wrote 3 at n1`.

A witness has less than what was recorded: values that do not matter are removed. What was returned
is told as it was recorded.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from harness.checkers.linearizability.entry import Entry
from harness.history.columns import DIFFERED, freeze
from harness.history.names import client_name
from harness.history.sentences import counted
from harness.models.bank import TRANSFERS, Bank
from harness.models.base import Model
from harness.models.lease import Lease
from harness.models.semaphore import Semaphore
from harness.models.transactions import READS, in_group

PAST: Final = {
    "write": "wrote", "put": "put", "get": "got", "append": "appended", "add": "added",
    "remove": "removed", "enqueue": "enqueued", "dequeue": "dequeued", "push": "pushed",
    "pop": "popped", "insert": "inserted", "acquire": "acquired", "release": "released",
    "set": "set", "delete": "deleted", "contains": "checked for", "expire": "saw the expiry of",
    "remove-min": "removed", "pop-min": "popped", "publish": "published",
}  # fmt: skip
REMOVALS: Final = frozenset({"dequeue", "pop", "remove-min", "pop-min"})  # of what they return
LOCKS: Final = frozenset({"acquire", "release"})  # operations whose key is a lock
WHOLE_MAX: Final = 6  # values that are told one by one


def noun_of_key(fs: Iterable[str], model: Model | None = None) -> str:
    """Return what the key of such operations is called."""
    return "key" if LOCKS.isdisjoint(fs) or isinstance(model, Semaphore) else "lock"


def clause(e: Entry) -> str:
    """Return what an operation did, with its process and node: `client 1 wrote 3 at n1`."""
    return f"{process_text(e)} {action_text(e)}{node_suffix(e)}"


def process_text(e: Entry) -> str:
    return client_name(e.pair.invoke.process) if e.pair is not None else "a client"


def node_suffix(e: Entry) -> str:
    node = e.pair.done.node if e.pair is not None and e.pair.done is not None else None
    return f" at {node}" if node else ""


def recorded_value(e: Entry) -> Any:
    """Return the value recorded in the history, without the key if keys are independent; those of a
    transaction have the name of their group."""
    assert e.pair is not None
    value = e.pair.value
    return in_group(*value) if e.keyed else value


def shown_value(e: Entry) -> Any:
    """Return the recorded value, unless a claim checks the operation as another one."""
    assert e.pair is not None
    return recorded_value(e) if e.f == e.pair.invoke.f else e.value


def brief(state: Any) -> str:
    """Return a short text for a state or a value."""
    if state is None or state in ("", (), frozenset()):
        return "nothing"
    if isinstance(state, (tuple, frozenset)):
        items = sorted(state, key=repr) if isinstance(state, frozenset) else list(state)
        if len(items) > WHOLE_MAX:
            return f"[… {len(items) - 3} more, {', '.join(str(v) for v in items[-3:])}]"
        return "[" + ", ".join(brief(v) for v in items) + "]"
    text = str(state)
    return (
        text if len(text) <= 60 else f"a string of {len(text)} characters ending in …{text[-40:]}"
    )


def action_text(e: Entry) -> str:
    """Return what an operation did: `wrote 3`, `read [1, 2]`, `compared and set 1 to 2`.

    Terms of one model, such as *lease* or *transfer*, are used only for that model. An entry
    without a model is an operation of a built-in workload, which its name identifies.
    """
    value: Any = e.value
    # The checker stores equal values once, and in Python [0, True] equals [False, 1].
    if e.pair is not None and (recorded := freeze(shown_value(e))) == value:
        value = recorded
    if is_command(value):
        sent = f"sent {words_text(value[0])}"
        return f"{sent} and got {_reply_text(value[1])}" if e.known else sent
    if _is_transaction(value):
        return _steps_text(e, value)
    if e.f == "read":
        return _read_text(e)
    if e.f.startswith("cas") and isinstance(value, tuple) and len(value) in (2, 3):
        if e.known and len(value) == 3 and value[2] is DIFFERED:
            return f"compared with {brief(value[0])} and saw another value"
        if e.known and len(value) == 3 and value[2] != value[0]:
            return f"compared with {brief(value[0])} and saw {brief(value[2])}"
        return f"compared and set {brief(value[0])} to {value[1]}"
    if e.f in TRANSFERS and isinstance(e.model, Bank | None):
        asked = dict(value)
        between = f"{asked['from']} to {asked['to']}"
        after = asked.get("balances") or ()
        left = f", which left {' and '.join(map(str, after))}" if after else ""
        if asked["amount"] == 0:
            return (
                f"found insufficient funds to transfer from {between}{left.replace('left', 'had')}"
            )
        return f"transferred {asked['amount']} from {between}{left}"
    if e.f == "contains" and e.known and isinstance(value, tuple) and len(value) == 2:
        return f"found {value[0]} {'present' if value[1] else 'absent'}"
    if (
        e.f in ("append", "add", "remove")
        and e.known
        and isinstance(value, tuple)
        and len(value) == 2
    ):
        return f"{PAST[e.f]} {value[0]}{_result(e.f, value[1])}"
    is_pair = isinstance(value, tuple) and len(value) == 2
    if e.f in LOCKS and e.known and is_pair and isinstance(e.model, Lease | None):
        owner, result = value
        if e.f == "release":
            return (
                f"released the lock as owner {owner}"
                if result
                else f"failed to release the lock as owner {owner}"
            )
        granted = f"acquired the lock for owner {owner} with token {result}"
        return granted if result is not None else f"failed to acquire the lock for owner {owner}"
    if e.f == "expire" and is_pair:
        if isinstance(e.model, Lease):
            return f"saw the lease of owner {value[0]} expire"
        return f"saw {value[0]} expire"
    if e.f == "expire" and value is None:
        return "saw the value expire"
    if e.f == "push" and e.known and isinstance(value, tuple) and len(value) == 2:
        return f"pushed {value[0]} (length {value[1]})"
    verb = PAST.get(e.f, e.f)
    if value is None and e.f in LOCKS:
        return verb
    if value is None and not e.known and e.f in REMOVALS:
        return f"{verb} an unknown value"
    return f"{verb} {brief(value)}"


def _result(f: str, result: Any) -> str:
    """Return what else an operation was answered. Whether it changed anything is a boolean."""
    if isinstance(result, bool):
        return "" if result else f", which was already {'absent' if f == 'remove' else 'present'}"
    return "" if result is None else f" (result {result})"


def _read_text(e: Entry) -> str:
    if e.pair is not None and isinstance(whole := recorded_value(e), dict):
        return "read " + ", ".join(f"{key}: {brief(freeze(v))}" for key, v in whole.items())
    recorded = freeze(recorded_value(e)) if e.pair is not None and e.known else e.value
    if isinstance(e.value, tuple) and isinstance(recorded, tuple) and len(recorded) > WHOLE_MAX:
        among = f", {brief(e.value)} among them" if e.value and len(e.value) < len(recorded) else ""
        return f"read {counted(len(recorded), 'value')}{among}"
    return f"read {brief(recorded)}"


def _is_transaction(value: Any) -> bool:
    return (
        isinstance(value, tuple)
        and bool(value)
        and all(isinstance(s, tuple) and len(s) == 3 and s[0] in (*READS, *_DID) for s in value)
    )


_DID: Final = {"w": "wrote {} to {}", "write": "wrote {} to {}", "append": "appended {} to {}"}


def _steps_text(e: Entry, steps: Sequence[Any]) -> str:
    """Return `read nothing from x and wrote 1 to y`: the steps on keys that matter, as they were
    recorded."""
    keys = {key for _, key, _ in steps}
    if e.pair is not None:
        whole: Any = freeze(e.pair.value[1] if e.keyed else e.pair.value)
        steps = [step for step in whole if step[1] in keys]
        steps = in_group(e.pair.value[0], steps) if e.keyed else steps
    done = []
    for what, key, value in steps:
        if what not in READS:
            done.append(_DID[what].format(brief(value), key))
        elif e.known:
            done.append(f"read {brief(value)} from {key}")
    return " and ".join([", ".join(done[:-1]), done[-1]] if len(done) > 1 else done) or "read"


def is_command(value: Any) -> bool:
    """Return whether a value is that of the workload `commands`: [words, reply], perhaps with
    times."""
    return (
        isinstance(value, tuple)
        and len(value) in (2, 4)
        and isinstance(value[0], tuple)
        and bool(value[0])
        and isinstance(value[0][0], str)
        and all(isinstance(w, str) or (_is_nested(w) and value[0][0].isupper()) for w in value[0])
        and not _is_transaction(value)
    )


def _is_nested(word: Any) -> bool:
    return isinstance(word, tuple) and bool(word) and isinstance(word[0], str)


def words_text(words: Sequence[Any]) -> str:
    """Return a command as people type it. A word may be [bytes], [a text, the size to which it is
    repeated], or a command within a transaction."""

    def text(word: Any) -> str:
        if not isinstance(word, tuple | list):
            return str(word)
        if len(word) == 2 and isinstance(word[1], int):
            return f"({word[1]} bytes)"
        return str(word[0]) if len(word) == 1 else f"[{words_text(word)}]"

    return " ".join(map(text, words))


def _reply_text(reply: Any) -> str:
    while isinstance(reply, tuple) and len(reply) == 1:
        (reply,) = reply
    if isinstance(reply, tuple) and len(reply) == 2 and reply[0] == "error":
        return f"error {reply[1]}"
    return "nil" if reply is None else brief(reply)

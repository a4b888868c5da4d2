"""The field names, outcome words and operation names that history readers recognize.

A field's *role* is its meaning in the history, such as `process`, `key` or `start`.
"""

import re
from typing import Any, Final, Literal, NamedTuple

from harness.history.operations import OpType
from harness.models.signatures import CONVENTIONAL

# For each meaning (role) that a field can have, the field names that imply it, in order of
# preference.
ROLES: Final = {
    "process": ("process", "client", "session", "worker", "thread", "connection", "proc", "pid",
                "sid"),
    "f": ("f", "op", "operation", "action", "command", "cmd", "method", "optype", "opname",
          "operationtype"),
    "type": ("type", "event", "kind", "phase", "eventtype"),
    "key": ("key", "k", "object", "keyname"),
    "value": ("value", "v", "argument", "input", "val", "arg", "new", "newvalue"),
    "expected": ("expected", "old", "expectedvalue", "oldvalue", "expect", "ifvalue"),
    "version": (),  # assigned only for a model with versions; see `version_kind`
    "result": ("result", "output", "returned", "reply", "returnvalue"),
    "steps": ("steps", "ops", "operations", "events"),
    "time": ("time", "timestamp", "ts", "eventtime"),
    "start": ("start", "begin", "started", "call", "invoke", "invoked", "invocation"),
    "end": ("end", "finish", "finished", "ended", "return", "ret", "response", "complete",
            "completed", "completion"),
    "duration": ("duration", "latency", "elapsed"),
    "status": ("status", "outcome", "success", "succeeded", "ok", "committed", "acknowledged",
               "acked"),
    "transaction": ("transaction", "txn", "tx"),
    "error": ("error", "err", "exception"),
    "final": ("final", "isfinal"),
}  # fmt: skip
IGNORE: Final = "ignore"
TIMES: Final = ("time", "start", "end", "duration")
_ROLE_OF: Final = {
    name: (role, rank) for role, names in ROLES.items() for rank, name in enumerate(names)
}
# For each suffix of a field name, the meanings (roles) whose names may carry it, as in `client_id`
# and `started_at`. `op_id`, for example, does not hold the operation.
_SUFFIXES: Final = {
    "id": ("process", "key", "transaction"),
    **dict.fromkeys(("at", "time", "ts", "timestamp"), ("start", "end")),
}
_UNITS_NS: Final = {
    "ns": 1,
    "us": 10**3,
    "ms": 10**6,
    "s": 10**9,
    "nanos": 1,
    "micros": 10**3,
    "millis": 10**6,
    "sec": 10**9,
    "seconds": 10**9,
}

# The names under which a JSON or EDN document may hold its list of records.
HISTORY_FIELDS: Final = (
    "history",
    "operations",
    "ops",
    "events",
    "transactions",
    "sessions",
    "data",
)
# Objects that hold the fields of a request or of a response, as in Porcupine's operations.
REQUESTS: Final = frozenset(
    {"input", "request", "args", "params", "op", "operation", "command", "call"}
)
RESPONSES: Final = frozenset({"output", "response", "result", "reply", "return"})
_IN_REQUEST: Final = {"f": "f", "type": "f", "key": "key", "value": "value", "expected": "expected"}
_IN_RESPONSE: Final = {
    "value": "result",
    "result": "result",
    "status": "status",
    "type": "status",
    "error": "error",
}

# Fields that describe where or how an operation ran. They cannot affect the verdict, except for a
# version in the request of a write.
METADATA: Final = frozenset({
    "index", "opindex", "node", "host", "server", "replica", "role", "everywhere", "redirected",
    "how", "createdstate", "framing", "debug", "opid", "operationid", "requestid",
    "traceid", "seq", "line", "version", "revision", "rev", "modrevision", "term", "epoch", "lsn",
    "retries", "attempt", "attempts", "harnessexport",
    "rebalancelog", "pollms", "unseen", "seektobeginning",  # see the module `kafka`
})  # fmt: skip
FREE_TEXT: Final = frozenset({"comment", "note", "remark", "description"})
# Words in the name of a field that may say why an operation failed.
EXPLANATIONS: Final = FREE_TEXT | {"message", "msg", "reason", "cause", "detail", "details", "exc",
                                   "exception", "errmsg", "errno", "code"}  # fmt: skip
# Words in a field's name that hint at its meaning, but are too ambiguous to decide it. The user is
# asked to choose.
_SUGGESTIVE_WORDS: Final = {
    "key": {"key", "account", "item", "register", "entity", "resource", "document", "doc", "var",
            "variable", "location", "pk", "row", "object", "path", "table", "bucket", "db",
            "database", "namespace", "collection", "queue", "topic", "name"},
    "result": {"value", "val", "result", "res", "answer", "got", "seen", "observed", "read",
               "data", "payload", "output", "reply", "response", "element", "amount", "balance"},
    "status": {"status", "outcome", "success", "successful", "ok", "code", "rc", "state",
               "applied", "ack"},
    "error": {"fail", "failed", "failure", "aborted", "timeout", "timed", "error", "err"},
}  # fmt: skip

INVOCATIONS: Final = frozenset({"invoke", "call", "invocation", "request", "start", "begin"})
# Event types that complete an operation without giving its outcome. The status or error field then
# decides.
COMPLETIONS: Final = frozenset({"return", "response", "end", "complete", "completion"})
OUTCOMES: Final[dict[str, OpType]] = {
    **dict.fromkeys(("ok", "success", "succeeded", "committed", "commit"), "ok"),
    **dict.fromkeys(("fail", "failed", "failure", "aborted", "abort", "rollback"), "fail"),
    **dict.fromkeys(("info", "unknown", "timeout", "timed-out", "error"), "info"),
}
BOOLEANS: Final = {"true": True, "yes": True, "false": False, "no": False}
# Text that reports an error, including Redis' error replies such as `READONLY You can't write`.
ERROR_TEXT: Final = re.compile(
    r"^[-(]?[A-Z]{3,} |^Err[A-Z]|(?i:\b(time.?.?out|err(or)?\b|fail|refus|reset\b|abort|denied"
    r"|reject|unavailable|unknown\b)|exception)"
)
# Text without spaces matches `ERROR_TEXT` only if it contains one of these.
ERROR_STEMS: Final = (
    *("time", "err", "fail", "refus", "reset", "abort", "denied", "reject"),
    *("unavailable", "unknown", "exception"),
)
# The operations that are a compare-and-set if they have an expected value.
DELETES: Final = frozenset({"del", "delete"})
REPLACING_WRITES: Final = frozenset({"write", "w", "put", "set", "update", *DELETES})
_VERSION_NAME: Final = re.compile(
    r"(?P<condition>expected|expect|if|ifmatch|match|prev|cas)?(mod)?(version|ver|revision|rev)"
)
# Conditions that no model checks.
_CONDITION_NAME: Final = re.compile(
    r"(pre)?condition|compare|if(none)?match|if(not)?(absent|exists?|present)|prevexist|nx|xx"
)
READS: Final = frozenset(f for f, each in CONVENTIONAL.items() if each.kind == "read")
STEPS: Final = {
    **dict.fromkeys(READS, "r"),
    **dict.fromkeys(("w", "write", "put", "set", "insert"), "w"),
    **dict.fromkeys(("append", "a"), "append"),
    **dict.fromkeys(("delete", "del"), "delete"),
}


class RoleMatch(NamedTuple):
    """The meaning (role) that a field name implies, such as `key`, and the name's rank.

    Among the names with the same meaning, rank 0 is preferred.
    """

    role: str
    rank: int


def split_name(name: str) -> list[str]:
    """Split a name in snake, kebab or camel case into lower-case words."""
    return re.findall(r"[a-z]+|\d+", re.sub(r"([a-z])([A-Z])", r"\1 \2", name).lower())


def unit_of(name: str) -> int | None:
    """Return the time unit that ends a name such as `start_ms`, in nanoseconds, or None."""
    words = split_name(name)
    return _UNITS_NS.get(words[-1]) if len(words) > 1 else None


def recognize_role(name: str) -> RoleMatch | None:
    """Return the meaning that a field's name implies, such as `process` or `key`, or None.

    A dotted name such as `Input.Key` refers to a field within an object.
    """
    outer, _, inner = name.lower().partition(".")
    if inner and (outer in REQUESTS or outer in RESPONSES):
        roles = _IN_REQUEST if outer in REQUESTS else _IN_RESPONSE
        found = recognize_role(name.partition(".")[2])
        return found._replace(role=roles[found.role]) if found and found.role in roles else None
    words = split_name(name)[: -1 if unit_of(name) else None]
    known = _ROLE_OF.get("".join(words))
    if known is None and len(words) > 1:
        known = _ROLE_OF.get("".join(words[:-1]))
        known = known if known and known[0] in _SUFFIXES.get(words[-1], ()) else None
    return None if known is None else RoleMatch(*known)


def is_metadata(name: str) -> bool:
    """Return whether a field is known to have no bearing on a verdict."""
    return "".join(split_name(name)) in METADATA


def version_kind(name: str) -> Literal["request", "reply", "either"] | None:
    """Return where a field's name places a version; None if it is not the name of a version."""
    outer, _, inner = name.rpartition(".")
    found = _VERSION_NAME.fullmatch("".join(split_name(inner)))
    if found is None:
        return None
    if outer.lower() in RESPONSES:
        return "reply"
    if outer.lower() in REQUESTS or found["condition"] not in (None, "prev"):
        return "request"
    return None if outer else "either"


def is_condition(name: str) -> bool:
    """Return whether a field's name, such as `if_match` or `nx`, denotes a write's condition."""
    return _CONDITION_NAME.fullmatch("".join(split_name(name.rpartition(".")[2]))) is not None


def suggested_role(name: str) -> str | None:
    """Return `key`, `result`, `status` or `error` if the name of an ignored field suggests it."""
    known = recognize_role(name)
    if known is not None and known.role in ("value", *_SUGGESTIVE_WORDS):
        return "result" if known.role == "value" else known.role
    words = split_name(name.rpartition(".")[2])
    for word in reversed(words):  # the last word is the noun: `account_balance` is a value
        for role, suggesting in _SUGGESTIVE_WORDS.items():
            if word in suggesting:
                return role
    return None


def normalize_word(value: Any) -> str:
    """Return a value as a lower-case string without a keyword's colon; "" for None."""
    return "" if value is None else str(value).strip().removeprefix(":").lower()

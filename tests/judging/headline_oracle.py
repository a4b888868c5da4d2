"""A test oracle that parses a run's headline and checks each statement against the history.

A headline is the sentence that describes a violation. The oracle shares no code with the checkers.
It uses only the text, the history, and the operations and time span of the counterexample. A
headline that matches no rule counts as false, so each new wording needs an entry in `RULES`.
"""

import re
from itertools import pairwise, product

from harness.account.primaries import POLL_SKEW_NS
from harness.history.events import Primaries
from harness.wording.names import key_name

CAUSE_PATTERN = re.compile(
    r"(?P<way>[Aa]fter|[Ww]hile) (?:(?P<count>\d+) (?:failovers or )?restarts of the primary"
    r"|(?P<node>n\d) was (?P<fault>promoted|killed|paused|partitioned from n\d))"
    r"(?: while partitioned from (?P<old>n\d))?"
)
STALE_PRIMARY_PATTERN = re.compile(
    r"[Aa]t the stale primary (?P<old>n\d), which (?P<new>n\d) had replaced"
    r"(?: after (?P<node>n\d) was (?P<fault>killed|paused|partitioned)(?: from n\d)?)?"
)
ANY_CAUSE_PATTERN = re.compile(r"^(After|While) |\d (after|while) ")
KEYS_PATTERN = re.compile(r"\b(?:[Kk]ey|[Ll]ock)s? ([\w/]+(?:(?:, | and )\d[\w/]*)*)")
PYTHON_ARTIFACTS = re.compile(
    r"\w+(Error|Exception)\b|Traceback|Undefined|object at 0x|\{[{%]|\bNone\b"
)
FAULT_BY_VERB = {"killed": "kill", "paused": "pause", "partitioned": "partition"}
# A headline may use each term only if the history contains the corresponding operation.
OPERATION_BY_TERM = {
    "lease": "acquire",
    "owner": "acquire",
    "token": "acquire",
    "transfer": "transfer",
}
WRITE_OPERATIONS = ("write", "put", "append", "add", "push", "enqueue", "insert")


def false_statements(headline, violation, recorded):
    """Return the statements of a headline that the history does not support."""
    history = ViolationHistory(violation, recorded)
    # The rules compare values as text, without the quotes of strings.
    headline = headline.replace('""', "nothing").replace('"', "")
    if stale := STALE_PRIMARY_PATTERN.search(headline):
        headline = headline.replace(stale[0], "", 1).strip(" ,")
    cause = CAUSE_PATTERN.search(headline)
    text = headline if cause is None else headline.replace(cause[0], "", 1).strip(" ,")
    heading, _, summary = (part.strip() for part in text.partition(": "))
    checks = {
        "it shows Python": not PYTHON_ARTIFACTS.search(headline),
        "the cause": history.cause_is_in_interval(cause)
        if cause
        else not ANY_CAUSE_PATTERN.search(heading),
        "the stale primary": stale is None or history.was_replaced(**stale.groupdict()),
        "the key": history.has_keys(heading),
        "the vocabulary": all(
            any(p.invoke.f.startswith(f) for p in recorded.pairs)
            for word, f in OPERATION_BY_TERM.items()
            if re.search(rf"\b{word}\b", headline)
        ),
        "the summary": _summary_holds(history, heading, summary),
    }
    return [name for name, holds in checks.items() if not holds]


def _summary_holds(history, heading, summary):
    """Verify a headline's summary with the first rule that matches it and the headline's heading.

    Return False if no entry of `RULES` matches.
    """
    for pattern_of_heading, pattern, holds in RULES:
        found = re.fullmatch(pattern, summary)
        if found and re.match(pattern_of_heading, heading):
            keys = KEYS_PATTERN.search(heading)
            history.part = keys[1].partition("/")[2] if keys else ""
            return holds(history, "lost" in heading.lower(), **found.groupdict())
    return False


class ViolationHistory:
    """Answers queries about the operations that are involved in one violation.

    Attributes:
        shown: The operations of the counterexample.
        ops: All operations on the keys of the counterexample.
        part: For transactions, the key of the micro-operations that a statement refers to.
    """

    def __init__(self, violation, recorded):
        self.recorded, self.violation, self.part = recorded, violation, ""
        self.shown = [recorded.by_index[index] for index in violation.operations]
        keys = {str(p.invoke.value[0]) for p in self.shown}
        self.ops = [p for p in recorded.pairs if str(p.invoke.value[0]) in keys]
        self.keys = keys | {key_name(p.invoke.value[0]) for p in self.shown}

    def has_keys(self, heading):
        """Return whether every key that the heading names occurs in the counterexample."""
        named = KEYS_PATTERN.search(heading)
        names = re.split(", | and ", named[1]) if named else []
        steps = [(p.value[0], step) for p in self.shown for step in _transaction_steps(p)]
        return set(names) <= self.keys | {f"{group}/{step[1]}" for group, step in steps}

    def promoted_by(self, switch, node):
        """Return by when a node was the primary. It may reply as one before clients switch."""
        replies = [
            p.done.time
            for p in self.recorded.pairs
            if p.done and p.done.type == "ok" and p.done.node == node
            if p.invoke.node is None and p.done.role != "replica"
        ]
        return min([switch, *(time for time in replies if switch - POLL_SKEW_NS <= time)])

    def cause_is_in_interval(self, cause):
        """Return whether the fault or promotion named as the cause coincides with the violation."""
        start = min(p.invoke.time for p in self.shown)
        end = max((p.done or p.invoke).time for p in self.shown)
        changes = [c for event in self.recorded.events.of(Primaries) for c in event.what.changes]
        # The harness detects a promotion with some delay, so a reply from the new primary also
        # shows that the promotion happened in time.
        replied = {p.done.node for p in self.shown if p.done}
        promoted = [
            node
            for at, _, node in changes
            if start <= at and (self.promoted_by(at, node) <= end or node in replied)
        ]
        if cause["count"]:
            kills = [
                began
                for began, _ in self.recorded.events.faults()
                if began.what.fault == "kill" and start <= began.time <= end
            ]
            return len(promoted) + len(kills) >= int(cause["count"])
        if cause["fault"] == "promoted":
            grudges = [
                began.what.did.get("grudge", {}) for began, _ in self.recorded.events.faults()
            ]
            blocked = [old for grudge in grudges for old in grudge.get(cause["node"], ())]
            return cause["node"] in promoted and cause["old"] in (None, *blocked)
        for began, healed in self.recorded.events.faults():
            if (
                began.what.fault != FAULT_BY_VERB[cause["fault"].split()[0]]
                or not healed.what.effective
            ):
                continue
            overlaps = began.time <= end and healed.time >= start
            within = start <= began.time <= end
            if cause["node"] in str(began.what.did) and (
                overlaps if cause["way"].lower() == "while" else within
            ):
                return True
        return False

    def was_replaced(self, old, new, node, fault):
        """Return whether `new` replaced `old`, after the named fault, before `old` replied."""
        changes = [c for event in self.recorded.events.of(Primaries) for c in event.what.changes]
        return any(
            (before[2], after[2]) == (old, new)
            and any(
                self.promoted_by(after[0], new) <= p.invoke.time
                for p in self.shown
                if p.outcome.node == old
            )
            and (
                fault is None
                or any(
                    began.what.fault == FAULT_BY_VERB[fault]
                    and began.time <= after[0]
                    and node in str(began.what.did)
                    for began, _ in self.recorded.events.faults()
                )
            )
            for before, after in pairwise(changes)
        )

    def written_values(self, p):
        """Return the values that an operation wrote, as strings."""
        f, value = p.invoke.f, p.value[1]
        if _transaction_steps(p):
            return [
                str(v)
                for what, key, v in _transaction_steps(p)
                if what != "r" and str(key) == self.part
            ]
        if f.startswith("cas"):
            return [str(value[1])] if value[2:] in ([], value[:1]) else []
        if f.startswith("transfer"):
            return [str(value.get("number"))]
        if f == "set":  # the `ttl` workload sets each key to its own name
            return [str(p.value[0])]
        return [str(p.invoke.value[1])] if f in WRITE_OPERATIONS else []

    def read_results(self, p):
        """Return the values that an operation read. A list counts as one value."""
        f, value = p.invoke.f, p.value[1]
        if p.type != "ok":
            return []
        if _transaction_steps(p):
            return [
                v for what, key, v in _transaction_steps(p) if what == "r" and str(key) == self.part
            ]
        if f.startswith("cas"):
            return [value[2] if value[2:] else value[0]]
        if f == "left":
            return [None if value is None else p.value[0]]
        if f in ("read", "get", "touch"):
            return [value["transfers"] if isinstance(value, dict) else value]
        if f == "contains":
            return [[value[0]] if value[1] else []]
        return [[value]] if f in ("pop", "any") else []

    def occurrences(self, p, value):
        """Return how often an operation returned a value."""
        counts = [0]
        for result in self.read_results(p):
            if isinstance(result, list):
                counts.append([str(each) for each in result].count(value))
            elif p.invoke.f == "get" and any(o.invoke.f == "append" for o in self.ops):
                counts.append(str(result).count(value))
            else:
                counts.append(str(result) == value)
        return max(counts)

    def writers_or_readers_of(self, value, node):
        """Return the operations that wrote the value at `node`, or that read it if `node` is
        None."""
        if node is None:
            return [p for p in self.shown if self.occurrences(p, value)]
        return [p for p in self.completed_at(node) if value in self.written_values(p)]

    def completed_at(self, node):
        """Return the counterexample's operations that succeeded at the node."""
        return [p for p in self.shown if p.type == "ok" and p.done.node == node]

    def lacks(self, p, value):
        """Return whether an operation's read did not include the value."""
        return any(value != str(r) for r in self.read_results(p)) and not self._includes(p, value)

    def _includes(self, p, value):
        # A transaction may read a key again after it has written the value.
        if _transaction_steps(p):
            first = self.read_results(p)[0]
            return value in map(str, first) if isinstance(first, list) else str(first) == value
        return self.occurrences(p, value) > 0

    def operations_after(self, p):
        return [each for each in self.ops if _precedes(p, each)]


def _transaction_steps(p):
    value = p.value[1]
    is_steps = isinstance(value, list) and all(
        isinstance(step, list) and len(step) == 3 and step[0] in ("r", "w", "append")
        for step in value
    )
    return value if is_steps else []


def _precedes(a, b):
    return a.type == "ok" and a.done.index < b.invoke.index


def _format_like_headline(value):
    if value in (None, [], ""):
        return "nothing"
    return " and ".join(map(str, value)) if isinstance(value, list) else str(value)


def _verify_missing_value(h, lost, value, at, by=None, saw=None):
    """Verify that a read at node `at` missed a value that had been acknowledged or read before.

    If the headline calls the write lost, no later read at a primary may return the value.
    """
    return any(
        _precedes(first, read)
        and h.lacks(read, value)
        and (
            saw is None
            or "values" in saw
            or saw in map(_format_like_headline, h.read_results(read))
        )
        and not (
            lost
            and any(
                h.occurrences(p, value)
                for p in h.operations_after(read)
                if _completed_at_primary(p)
            )
        )
        for first, read in product(h.writers_or_readers_of(value, by), h.completed_at(at))
    )


def _completed_at_primary(p):
    return p.done is not None and p.done.role != "replica"


def _verify_value_gone(h, lost, value, by=None):
    last = [p for p in h.ops if p.invoke.f == "read" and p.type == "ok"][-1]
    popped = any(p.invoke.f == "pop" and h.occurrences(p, value) for p in h.ops)
    return (
        bool(h.writers_or_readers_of(value, by)) and not h.occurrences(last, value) and not popped
    )


def _verify_read_after_removal(h, lost, value, by):
    removals = [
        p for p in h.completed_at(by) if p.invoke.f == "remove" and p.value[1] == [int(value), True]
    ]
    return any(
        _precedes(removal, read)
        and h.occurrences(read, value)
        and not (
            lost
            and any(p.invoke.f == "read" and h.lacks(p, value) for p in h.operations_after(read))
        )
        for removal, read in product(removals, h.shown)
    )


def _verify_duplicate(h, lost, value, at, times="twice"):
    reads = [
        p
        for p in h.completed_at(at)
        if h.occurrences(p, value) >= int(times.replace("twice", "2")[0])
    ]
    return (
        bool(reads)
        and sum(h.written_values(p).count(value) for p in h.ops if p.type != "fail") == 1
    )


def _verify_failed_write(h, lost, value, at):
    writes = [p for p in h.ops if value in h.written_values(p)]
    reads = [p for p in h.completed_at(at) if h.occurrences(p, value)]
    return any({w.type for w in writes if not _precedes(read, w)} == {"fail"} for read in reads)


def _verify_unwritten_value(h, lost, value, at):
    reads = [
        p
        for p in h.completed_at(at)
        if value in map(_format_like_headline, h.read_results(p)) or h.occurrences(p, value)
    ]
    return bool(reads) and not any(value in h.written_values(p) for p in h.ops)


def _verify_early_read(h, lost, value, at):
    reads = [p for p in h.completed_at(at) if h.occurrences(p, value)]
    writes = [p for p in h.ops if value in h.written_values(p)]
    return any(all(_precedes(read, write) for write in writes) for read in reads)


def _counter_value(p):
    return p.value[1][1] if isinstance(p.value[1], list) else p.value[1]


def _verify_low_counter(h, lost, at, low, by=None, high=None):
    def is_low(p):
        before = [a for a in h.ops if a.invoke.f == "add" and (_precedes(a, p) or a is p)]
        return _counter_value(p) < sum(a.invoke.value[1] for a in before)

    for p in h.completed_at(at):
        if str(_counter_value(p)) == low and is_low(p):
            recovered = any(
                each.type == "ok" and not is_low(each) for each in h.operations_after(p)
            )
            seen = by is None or any(
                str(_counter_value(a)) == high and _precedes(a, p) for a in h.completed_at(by)
            )
            return seen and lost != recovered
    return False


def _verify_early_expiry(h, lost, at=None):
    read = h.shown[-1]
    came_back = any(h.occurrences(p, str(read.value[0])) for p in h.operations_after(read))
    return h.read_results(read) == [None] and lost != came_back and at in (None, read.done.node)


def _verify_lock_grants(h, lost, **fields):
    """Verify the statement that node `by` granted lock token `old`, and node `at` token `new`."""
    named = [("by", "old"), ("at", "new")]
    return all(
        any(
            p.invoke.f == "acquire" and fields.get(token) in (None, str(p.value[1][1]))
            for p in (h.completed_at(fields[node]) if node in fields else h.shown)
        )
        for node, token in named
    )


def _verify_node_reply(h, lost, at, did=""):
    """Verify that node `at` completed an operation with every number in the description `did`."""
    numbers = re.findall(r"\d+\b(?! values)", did)
    return any(all(number in str(p.value) for number in numbers) for p in h.completed_at(at))


def _verify_duplicate_delivery(h, lost, value, by, at):
    both = product(h.completed_at(by), h.completed_at(at))
    return any(a is not b and h.occurrences(a, value) and h.occurrences(b, value) for a, b in both)


def _verify_isolation_anomaly(h, lost):
    """Verify only that the counterexample consists of transactions.

    The tests in tests/checkers/isolation verify the descriptions of anomalies in detail.
    """
    return all(_transaction_steps(p) for p in h.shown)


def _verify_mentions(h, lost, sentence):
    """Verify that the clients, nodes and times in a sentence occur in the counterexample."""
    ops = [op for p in h.shown for op in (p.invoke, p.done) if op is not None]
    return (
        set(re.findall(r"client (\d+)", sentence)) <= {str(op.process) for op in ops}
        and set(re.findall(r"\bn\d\b", sentence)) <= {op.node for op in ops}
        and set(re.findall(r"(?<!expiry )at (\d+\.\d{3}) s", sentence))
        <= {f"{op.time / 1e9:.3f}" for op in ops}
    )


NOUN = r"(?:transfer |the write of |the push of |element )?"
AT, VALUE = r"(?P<at>n\d)", rf"{NOUN}(?P<value>.+?)"
ACKNOWLEDGED_OR_READ = rf"(?:(?P<by>n\d) acknowledged|a client had read) {VALUE}"
LATER_READ = rf"but a later read at {AT}"
LOST_OR_STALE = "A lost write on|A stale read of"
NOT_LINEARIZABLE, NO_ORDER = "A linearizability violation", "no order of the operations explains"
# Each rule is (heading pattern, summary pattern, verifier). The verifier receives the history,
# whether the heading calls something lost, and the named groups of the summary pattern.
RULES = [
    (
        LOST_OR_STALE,
        rf"{ACKNOWLEDGED_OR_READ}, {LATER_READ} (?:did not include it|returned (?P<saw>.+))",
        _verify_missing_value,
    ),
    (
        LOST_OR_STALE,
        rf"WAIT confirmed {VALUE} on every replica, {LATER_READ} returned .+",
        lambda h, lost, value, at: any(
            _verify_missing_value(h, lost, value, at, p.done.node)
            for p in h.shown
            if p.done.everywhere
        ),
    ),
    (
        "A lost write on",
        rf"{ACKNOWLEDGED_OR_READ}, but it (?:was never popped and )?is missing from the final read",
        _verify_value_gone,
    ),
    (
        "A lost removal on|A stale read of",
        rf"(?P<by>n\d) had removed {VALUE}, but a later read returned it",
        _verify_read_after_removal,
    ),
    (
        "A duplicated",
        rf"{VALUE} was written once, but a read at {AT} returned it (?P<times>.+)",
        _verify_duplicate,
    ),
    ("A duplicated", rf"a read at {AT} returned {VALUE} more than once", _verify_duplicate),
    (
        "A failed write",
        rf"the write of {VALUE} had failed, but {AT} returned that value",
        _verify_failed_write,
    ),
    (
        "An unexpected value",
        rf"{AT} returned {VALUE}, which no client had written",
        _verify_unwritten_value,
    ),
    (
        "A read from the future",
        rf"{AT} returned {VALUE} before any client wrote it",
        _verify_early_read,
    ),
    (
        "Lost increments|A stale counter value",
        rf"{AT} returned (?P<low>\d+), less than the sum of the acknowledged increments",
        _verify_low_counter,
    ),
    (
        "Lost increments",
        rf"the counter had reached (?P<high>\d+) at (?P<by>n\d), "
        rf"but {AT} later returned (?P<low>\d+)",
        _verify_low_counter,
    ),
    ("A lost value", r"the key had a TTL of .+, but was missing after .+", _verify_early_expiry),
    (
        "A stale read of",
        rf"the key had a TTL of .+, but was missing at {AT} after .+",
        _verify_early_expiry,
    ),
    (
        "A late expiry",
        r"the key had a TTL of .+, but was still present after .+",
        lambda h, lost: h.read_results(h.shown[-1]) != [None],
    ),
    (
        "Two owners",
        rf"{AT} granted the lock before the previous owner's lease had expired",
        _verify_lock_grants,
    ),
    (
        "A non-monotonic fencing token",
        rf"{AT} granted token (?P<new>\d+) after token (?P<old>\d+)",
        _verify_lock_grants,
    ),
    (
        "A duplicate fencing token",
        rf"(?P<by>n\d) had granted token (?P<old>\d+), and {AT} granted it again",
        _verify_lock_grants,
    ),
    (
        "A lost grant",
        r"(?P<by>n\d) had granted token (?P<old>\d+), but the final read returned token \d+",
        _verify_lock_grants,
    ),
    (
        "A duplicate delivery",
        rf"(?P<by>n\d) returned {VALUE}, and {AT} returned it again",
        _verify_duplicate_delivery,
    ),
    (
        "A lost element",
        rf"{AT} delivered (?P<did>\d+) to a client and had to retain it .+",
        _verify_node_reply,
    ),
    (
        "An incorrect empty pop",
        rf"{AT} returned nothing, although the queue held acknowledged elements",
        lambda h, lost, at: any(p.value[1] is None for p in h.completed_at(at)),
    ),
    (NOT_LINEARIZABLE, rf"{NO_ORDER} that a client (?P<did>.+) at {AT}", _verify_node_reply),
    (
        NOT_LINEARIZABLE,
        rf"{NO_ORDER} the reply of {AT} to (?P<did>.+)",
        lambda h, lost, at, did: any(did in str(p.value[1]) for p in h.completed_at(at)),
    ),
    (NOT_LINEARIZABLE, f"{NO_ORDER} their replies", lambda h, lost: True),
    (
        "",
        r"(?:a client|clients|a transaction|two transactions|each of) .+",
        _verify_isolation_anomaly,
    ),
    (
        r"[Oo]n (key|lock) |[Kk]ey |[Ll]ock |[Aa]n? ",
        r"(?P<sentence>.*(?:client \d|\d\.\d{3} s).*|)",
        _verify_mentions,
    ),
    (r"[Oo]n (key|lock) ", r"(?P<sentence>.+)", _verify_mentions),
]

"""Finds the figures in the sentences of an output, and compares each with the audit."""

import re
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from .figures import Figures
from .outages import attempts
from .rounding import Rounding, down, exact, nearest, stored, up

N = r"(?<![\w.,])(none|no|\d+(?:,\d{3})*(?:\.\d+)?)"
# A number that is not part of a name, such as n1, k:7 or p99.
NUMBER = re.compile(r"(?<![\w.:@/-])\d+(?:\.\d+)*(?![\w/-])")

CLIENT_HOST = re.compile(r"@c\d+")  # in the simulator's addresses, such as n1@c2

# Takes the audit and the groups of a pattern, and returns whether they agree.
type Check = Callable[..., bool]


def each(*figures: str | Callable[[Figures], float], rounding: Rounding = exact) -> Check:
    """Return a check that compares a pattern's groups with these figures."""

    def check(audit: Figures, *texts: str) -> bool:
        values = (audit[name] if isinstance(name, str) else name(audit) for name in figures)
        return all(map(rounding, texts, values, strict=True))

    return check


def _outage(audit: Figures, at_least: str | None, seconds: str, shard: str | None) -> bool:
    outage = audit["outage"]
    if len({audit["history"].shard(op) for op in attempts(audit["history"])}) > 1:
        # The history does not say whether the workload left the shard, which also makes a bound.
        is_marked = shard == outage.shard and bool(at_least) >= audit["outage_is_bound"]
    else:
        is_marked = shard is None and bool(at_least) == audit["outage_is_bound"]
    return is_marked and stored(nearest, 3)(seconds, outage.seconds)


def _most_common_error(audit: Figures, error: str) -> bool:
    history, outage = audit["history"], audit["outage"]
    failed = (op for op in attempts(history) if history.shard(op) == outage.shard and not op.ok)
    inside = (op for op in failed if op.done > outage.since and op.sent < outage.until)
    counts = Counter(CLIENT_HOST.sub("", op.error) for op in inside)
    common = (name for name, count in counts.items() if count == max(counts.values()))
    return any(name.startswith(CLIENT_HOST.sub("", error)) for name in common)


def _converged(audit: Figures, keys: str, time: str, unit: str) -> bool:
    bound = audit["converged_ms"] / (1000 if unit == "s" else 1)
    return exact(keys, audit["converged_keys"]) and up(time, bound)


def _promotion(audit: Figures, time: str, new: str, old: str | None = None) -> bool:
    own = (p for p in audit["promotions"] if p.new == new and old in (None, p.old))
    return any(nearest(time, promotion.time) for promotion in own)


def _injected(audit: Figures, time: str) -> bool:
    """A story dates a fault by the start or the end of its injection."""
    faults = audit["history"].faults()
    return any(nearest(time, f.began) or nearest(time, f.in_effect) for f in faults)


def _restarted(audit: Figures, time: str) -> bool:
    return any(nearest(time, fault.healing) for fault in audit["history"].faults())


def _term(audit: Figures, since: str, node: str) -> bool:
    """A primary's term on the timeline begins with a promotion, unless the node began the run."""
    first = {each["primary"] for each in audit["history"].record["found"]["shards"]}
    return node in first or _promotion(audit, since, node)


def _failover_row(audit: Figures, new: str, old: str, time: str, at_risk: str) -> bool:
    is_counted = len(audit["promotions"]) > 1 or exact(at_risk, audit["at_risk"])
    own = (p for p in audit["promotions"] if (p.new, p.old) == (new, old))
    return is_counted and any(nearest(time, promotion.followed) for promotion in own)


def _sent_at(audit: Figures, time: str) -> bool:
    return any(nearest(time, op.sent) for op in audit["history"].operations)


def _healed(audit: Figures, time: str, began: str) -> bool:
    faults = audit["history"].faults()
    return any(nearest(time, f.healing) and nearest(began, f.began) for f in faults)


def _any_operation(moment: str) -> Check:
    return lambda audit, time, node: any(
        op.node == node and nearest(time, getattr(op, moment)) for op in audit["history"].operations
    )


def _program(audit: Figures, code: str, seconds: str) -> bool:
    (ended,) = audit["history"].values("application")
    return exact(code, ended["code"]) and nearest(seconds, ended["seconds"])


SHARE = stored(down, 2)
# The name of each figure, the pattern of its sentence, and its check.
SENTENCES: list[tuple[str, str, Check]] = [
    ("operations", rf"violations in {N} operations", each(lambda a: a["operations"].total())),
    ("operations", rf"{N} successful operations by", each(lambda a: a["operations"].total())),
    (
        "faults",
        rf"under {N} (?:injected fault|network partition)",
        each(lambda a: a["faults"].total()),
    ),
    ("failovers", rf"{N} failovers?(?= occurred| and lost)", each(lambda a: len(a["promotions"]))),
    ("failovers", rf"(?<=around ){N} failovers?", each(lambda a: len(a["promotions"]))),
    ("at risk", rf"checked {N} acknowledged writes? made", each("at_risk")),
    ("lost", rf"{N} of {N} acknowledged(?! writes were checked)", each("lost", "acknowledged")),
    ("lost", rf"{N} lost writes?(?=;| after| w(?:as|ere) tolerated)", each("lost")),
    ("lost", rf"(?<!of ){N} acknowledged writes? (?:is|are) lost", each("lost")),
    ("lost", rf"{N} \S+ keys are missing", each("lost")),
    ("outage", rf"Longest outage:? (at least )?{N} s(?: in (s\d+))?", _outage),
    ("error", r'most common error: "([^"]+)"', _most_common_error),
    ("availability", rf"{N}% for reads", each("readable_percent", rounding=SHARE)),
    ("availability", rf"{N}% for writes", each("writable_percent", rounding=SHARE)),
    ("availability", rf"succeeded for only {N}% of", each("writable_percent", rounding=SHARE)),
    ("fault share", rf"faults filled {N}%", each("under_faults_percent", rounding=nearest)),
    ("stale", rf"{N} of {N} (?:replica reads were )?stale", each("stale", "replica_reads")),
    (
        "stale",
        rf"{N}% stale",
        each(lambda a: 100 * a["stale"] / a["replica_reads"], rounding=nearest),
    ),
    ("lag", r"no lag behind", lambda audit: audit["replica_lag_ms"] == 0),
    ("lag", rf"retained writes at least {N} ms", each("replica_lag_ms", rounding=down)),
    ("missed", r"no missed write was lost", lambda audit: audit["missed_and_lost"] == 0),
    ("story", rf"{N} s +a failover was requested", _injected),
    ("story", rf"before the operation of {N} s", _sent_at),
    ("backwards", rf"{N} reads? went backwards", each("backwards")),
    (
        "missed",
        rf"{N} of {N} missed writes? w\w+ later lost",
        each("missed_and_lost", "missed_writes"),
    ),
    ("refused", rf"{N} more reads? w\w+ refused", each("refused")),
    ("converged", rf"{N} keys? converged within {N} (m?s)", _converged),
    ("recovery", rf"the database recovered {N} ms after", each("recovery_ms", rounding=nearest)),
    (
        "throughput",
        rf"{N} operations per second over",
        each("ops_per_s", rounding=stored(nearest, 1)),
    ),
    (
        "promotion",
        rf"{N} s +(\w+) (?:was promoted|became the primary), in place of (\w+)",
        _promotion,
    ),
    (
        "promotion",
        rf"{N} s to [\d.]+ s: (\w+) was the primary",
        _term,
    ),
    (
        "story",
        rf"(?<!at ){N} s +(?:\w+(?:,| and) )*\w+(?:, the primary,)? "
        r"w(?:as|ere) (?:partitioned|killed|paused)",
        _injected,
    ),
    ("story", rf"{N} s +\w+ (?:was restarted|resumed|was resumed)", _restarted),
    ("story", rf"{N} s +the partition of {N} s was healed", _healed),
    ("story", rf"{N} s  (n\d+)(?: \([a-z ]+\))?  .*", _any_operation("sent")),
    (
        "story",
        rf"(?<=acknowledged by )(\w+) at {N} s",
        lambda a, n, t: _any_operation("done")(a, t, n),
    ),
    ("story", rf"its effect was missing at {N} s", _sent_at),
    ("story", rf"was primary again at {N} s", _restarted),
    ("at risk", rf"(\w+) replaced (\w+), s\d+ {N} s {N}", _failover_row),
    ("loss window", rf"in a window of up to {N} s", each("loss_window_s", rounding=nearest)),
    ("program", rf"ended with exit code {N} after {N} s.*", _program),
]
# Numbers that are no measurement of the run, or that its history does not determine.
NOT_AUDITED = (
    r"^(?:valid|invalid|unknown) .*",  # the seed and the versions
    r"^\s*(?:again|report|replay|note|required|next|harness) .*",  # commands and options
    r"^\s*warning +(?!writes succeeded).*",  # advice
    r"\(exit code \d+\)|Redis [\d.]+|key \d+|write of \d+|for example, .*? was",
    r"^ +program .*?: ",  # the application's command
    r"waited [\d.]+ s after the database was back",  # the manual does not define that moment
    r"^ +measured +(?:replica-prefixes|seen-then-gone): .*",  # counterexamples
    r"two primaries of one shard .*",  # the manual does not define the ends of that time
    r"the failover of \w+ was delayed: .*",  # the servers' own reports
    r"\d+ checks passed|\d+ others?",  # the product's list of checks
)


@dataclass
class Findings:
    """The figures that an output states, the wrong statements, and the remaining numbers."""

    figures: set[str] = field(default_factory=set)
    wrong: list[str] = field(default_factory=list)
    unaudited: list[str] = field(default_factory=list)


def audit_sentences(text: str, audit: Figures) -> Findings:
    findings = Findings()
    for line in text.splitlines():
        audited = [match.span() for each in NOT_AUDITED for match in re.finditer(each, line)]
        for name, pattern, check in SENTENCES:
            for match in re.finditer(pattern, line):
                findings.figures.add(name)
                audited.append(match.span())
                if not check(audit, *match.groups()):
                    findings.wrong.append(f"{name}: {match[0]}")
        findings.unaudited += [
            f"{number[0]} in: {line}"
            for number in NUMBER.finditer(line)
            if not any(start <= number.start() < end for start, end in audited)
        ]
    return findings

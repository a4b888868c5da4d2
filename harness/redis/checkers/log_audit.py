"""Audits a history against the database's transaction log, which serves as ground truth."""

from collections import Counter
from collections.abc import Container, Sequence
from itertools import compress, islice
from typing import Any, Final, Protocol, runtime_checkable

import msgspec

from harness.account.faults import Faults
from harness.checkers.durability.ledger import Effect, TraceableWorkload
from harness.checkers.findings import Findings
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.operation_text import action_text, noun_of_key
from harness.checkers.replication.sampled_reads import completion_of, row_of, sampled_reads
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN, freeze
from harness.history.events import DifferentKey, Digests, LogEntry, LogRead
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import key_of
from harness.models.transactions import in_group
from harness.redis.checkers.commit_time import VISIBLE_BEFORE_DURABLE, SlowFsyncIntervals
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

# The number of leading arguments that identify a write in the log: command, key, value.
EFFECT_ID_LENGTH = 3

MAX_EXAMPLES: Final = 20
BATCH_ROWS: Final = 8192
UNLOGGED: Final = TYPES["write-not-logged"]
FAILED_WRITE_LOGGED: Final = TYPES["failed-write-logged"]
LOGGED_TWICE: Final = TYPES["write-logged-twice"]
UNCOMMITTED: Final = TYPES["uncommitted-read"]
UNCOMMITTED_AT_REPLICA: Final = TYPES["replica-uncommitted-read"]
TORN_ENTRY: Final = TYPES["torn-log-entry"]
STATE_DIFFERS: Final = TYPES["state-differs-from-log"]


@runtime_checkable
class HasAccompanyingEffects(Protocol):
    """A workload whose operations log further write commands besides the one that is unique."""

    def beside(self, op: Op) -> list[Effect]:
        """Return the write commands that must share a log entry with the operation's first
        write."""
        ...


def auditable_from_columns[Function](method: Function) -> Function:
    """Mark `effects` or `shown` as reading only `f` and a value [key, payload].

    The payload may be a tuple instead of a list. `f` alone must decide whether an invocation has
    effects. The mark is on the method, so that an override does not inherit it.
    """
    vars(method)["from_columns"] = True
    return method


class _LogIndex:
    """Finds effects in the transaction log.

    Attributes:
        entry_of: The position of the last entry that has each effect.
        repeats: How often an effect was logged after its first time.
    """

    def __init__(self, log: Sequence[LogEntry]) -> None:
        self._log = log
        self.entry_of: dict[Effect, int] = {}
        self.repeats: Counter[Effect] = Counter()
        for position in range(len(log)):
            for effect in self.effects_at(position):
                if effect in self.entry_of:
                    self.repeats[effect] += 1
                self.entry_of[effect] = position

    def effects_at(self, position: int) -> list[Effect]:
        _, commands = self._log[position]
        return [tuple(command[:EFFECT_ID_LENGTH]) for command in commands]


class LogAudit:
    """Checks that the history and all copies of the data agree with the transaction log.

    - An acknowledged write is logged exactly once, a failed write never, and an indeterminate write
      at most once.
    - All effects of one operation are in one log entry.
    - Every value that was read was committed.
    - While fsync is slow, no write is acknowledged or read before one fsync has passed.
    - Every node and snapshot has the same digest as a replay of the log.
    - The replicas of the log have equal entries.
    - A shard that imports slots has the same keys as their previous owner had.

    The history must end with the events `LogRead` and `Digests`.
    """

    def __init__(self, workload: TraceableWorkload) -> None:
        self._workload = workload
        self._beside = workload.beside if isinstance(workload, HasAccompanyingEffects) else None

    def check(self, recorded: Recorded, /) -> Verdict:
        shards = [event.what for event in recorded.events.of(Digests)]
        if why := _why_log_is_missing(shards):
            return Verdict(valid=UNKNOWN, why=why)
        log = [entry for event in recorded.events.of(LogRead) for entry in event.what.entries]
        logged, findings = _LogIndex(log), Findings(recorded)
        writes, examples = self._check_operations(findings, recorded, logged)
        self._check_sampled_reads(findings, recorded, logged)
        self._check_commit_times(findings, recorded)
        # Violations in the history are only counted, whereas each differing copy is described.
        history_problems, history_violations = findings.summary(), findings.counts.total()
        state_problems = self._check_digests(findings, recorded, shards)
        entries = sum(digests.entries for digests in shards) or len(log)
        evidence: dict[str, Any] = {
            "entries": entries,
            "effects": len(logged.entry_of) + logged.repeats.total(),
            "wrong": history_violations,
            "examples": examples[:MAX_EXAMPLES],
            "digests": msgspec.to_builtins(shards),
        }
        if different := _describe_different_keys(shards):
            evidence["different_keys"] = different
        if findings:
            why = "; ".join([*history_problems, *state_problems])
            return Verdict(valid=False, why=why, evidence={**evidence, **findings.evidence()})
        if why := _why_log_replicas_are_unchecked(shards):
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = _describe_agreement(shards, writes, entries)
        return Verdict(valid=True, why=why, evidence=evidence)

    def _check_digests(
        self, findings: Findings, recorded: Recorded, shards: Sequence[Digests]
    ) -> list[str]:
        """Report the copies of the data that differ from the log, and return their descriptions."""
        damaged = {str(each.details.get("file")) for each in Faults.of(recorded)}
        differing = [
            what for digests in shards for what in self._digest_mismatches(digests, damaged)
        ]
        for each in differing:
            findings.report(STATE_DIFFERS, difference=each)
        return differing

    def _check_operations(
        self, findings: Findings, recorded: Recorded, logged: _LogIndex
    ) -> tuple[int, list[dict[str, Any]]]:
        """Report the operations that disagree with the log, in one pass that retains only those.

        Returns the number of attempted writes, and the examples for the evidence.
        """
        attempted, examples, torn = 0, [], []
        workload, committed = self._workload, logged.entry_of
        remaining = recorded.table
        if self._successes_agree(recorded, logged):
            successes = recorded.primary_table.succeeded()
            attempted = len(successes.where(lambda p: workload.effects(p.invoke)))
            remaining = remaining.where(lambda p: p.type != "ok" or not recorded.on_primary(p))
        for p in remaining:
            op = p.outcome
            attempted += bool(workload.effects(p.invoke))
            effects = workload.effects(op)
            for effect in effects:
                if effect not in committed:
                    if op.type == "ok":
                        _report_operation(findings, UNLOGGED, p, p, time=recorded.ended_at)
                        examples.append(_evidence_example(UNLOGGED, op, effect))
                elif p.type == "fail":
                    _report_operation(findings, FAILED_WRITE_LOGGED, p)
                    examples.append(_evidence_example(FAILED_WRITE_LOGGED, op, effect))
                elif effect in logged.repeats:
                    _report_operation(findings, LOGGED_TWICE, p)
                    examples.append(_evidence_example(LOGGED_TWICE, op, effect))
            if op.type == "ok" and (p.invoke.node is not None or recorded.on_primary(p)):
                for effect in workload.shown(op):
                    if effect not in committed:
                        _report_operation(findings, UNCOMMITTED, p)
                        examples.append(_evidence_example(UNCOMMITTED, op, effect))
            together = [*effects, *self._beside(op)] if effects and self._beside else effects
            if len(together) > 1 and p.type != "fail":
                entries = {committed[effect] for effect in effects if effect in committed}
                if entries and all(set(together).difference(logged.effects_at(n)) for n in entries):
                    torn.append((p, len(entries), [" ".join(effect) for effect in together]))
        for p, count, commands in torn:
            _report_operation(findings, TORN_ENTRY, p, entries=count)
            examples.append(_evidence_example(TORN_ENTRY, p.outcome, commands))
        return attempted, examples

    def _check_sampled_reads(
        self, findings: Findings, recorded: Recorded, logged: _LogIndex
    ) -> None:
        """Report the sampled reads of replicas whose values are missing from the log."""
        for read in sampled_reads(recorded):
            if any(e not in logged.entry_of for e in self._workload.shown(completion_of(read))):
                findings.report(
                    UNCOMMITTED_AT_REPLICA,
                    key=read.key,
                    nodes=[read.node],
                    time=read.replied,
                    value=read.value,
                    more=[row_of(read)],
                    read=read,
                )

    def _successes_agree(self, recorded: Recorded, logged: _LogIndex) -> bool:
        """Return whether the columns prove that the primary's successes agree with the log.

        This decodes no operation, and examines equal operations only once. The check of
        linearizability has already built the columns.
        """
        effects, shown = self._workload.effects, self._workload.shown
        if self._beside or not all(hasattr(each, "from_columns") for each in (effects, shown)):
            return False
        columns = recorded.columns(independent=True, primary=True)
        fields = columns.key, columns.f, columns.shape, columns.a, columns.b, columns.c
        rows = zip(zip(*fields, strict=True), range(len(columns)), strict=True)
        successes = compress(rows, map(OPEN.__ne__, columns.ret))
        committed, repeats = logged.entry_of, logged.repeats
        # Equal operations are close in time, so batches bound the memory and repeat little work.
        while distinct := dict(islice(successes, BATCH_ROWS)):
            for row in distinct.values():
                value = [columns.keys[columns.key[row]], columns.value(row)]
                op = Op(0, 0, "ok", 0, columns.names[columns.f[row]], value)
                written = effects(op)
                if written and (len(written) > 1 or written[0] in repeats):
                    return False
                for effect in written + shown(op):
                    if effect not in committed:
                        return False
        return True

    def _check_commit_times(self, findings: Findings, recorded: Recorded) -> None:
        """Report replies that reflect a write and were sent before that write could be durable.

        This detects a premature reply even in a run in which no failure loses the write.
        """
        syncs = SlowFsyncIntervals(recorded)
        if not syncs.faults:
            return
        durable_at: dict[Effect, tuple[int, Pair]] = {}
        candidates = recorded.table.where(lambda p: p.type != "fail")
        for row, sent in enumerate(candidates.column("began")):
            if (durable := syncs.earliest_durable_time(sent)) > sent:
                p = candidates[row]
                durable_at |= dict.fromkeys(self._workload.effects(p.outcome), (durable, p))
        for p in candidates:
            if p.type != "ok" or p.done is None:
                continue
            effects = (*self._workload.effects(p.done), *self._workload.shown(p.done))
            for durable, write in (
                durable_at[effect] for effect in effects if effect in durable_at
            ):
                if p.done.time < durable:
                    _report_operation(
                        findings,
                        VISIBLE_BEFORE_DURABLE,
                        p,
                        write,
                        age_ms=(p.done.time - write.invoke.time) / 1e6,
                        sync_ms=(durable - write.invoke.time) / 1e6,
                    )
                    break

    @staticmethod
    def _digest_mismatches(digests: Digests, damaged: Container[str]) -> list[str]:
        """Describe the nodes, snapshots and log replicas that differ from a replay of the log.

        Args:
            damaged: The snapshot files that a fault corrupted, which are expected to differ.
        """
        wrong = {
            node: f"has digest {digest[:8]}, but a replay of the log has {digests.replay[:8]}"
            for node, digest in digests.nodes.items()
            if digest != digests.replay
        }
        wrong |= {
            name: f"has digest {own!s}, but a replay up to its position has {replay!s}"
            for name, (own, replay) in digests.snapshots.items()
            if own != replay and name not in damaged
        }
        wrong |= {
            node: f"{wrong[node]}, and {why}"
            for node, why in digests.hidden.items()
            if node in wrong
        }
        problems = [
            f"{holder} {_describe_key_mismatch(holder, digests) or why}"
            for holder, why in wrong.items()
        ]
        if digests.differing:
            problems.append(
                f"the replicas of the transaction log differ: {'; '.join(digests.differing)}"
            )
        problems += digests.moved_wrong
        return problems


def _why_log_is_missing(shards: Sequence[Digests]) -> str | None:
    """Return why the log of some shard was not read, or None if all logs were.

    Against an incomplete log, committed writes would appear to be missing.
    """
    if not shards:
        return (
            "the transaction log was not read at the end of the run, so it could not be "
            "compared with the history"
        )
    for digests in shards:
        if digests.error is not None:
            return f"the transaction log could not be read: {digests.error}"
    return None


def _why_log_replicas_are_unchecked(shards: Sequence[Digests]) -> str | None:
    """Return why the replicas of a shard's log could differ unnoticed, or None.

    Their agreement is shown only if each replica returned entries and, where there are several
    replicas, some entry was read from more than one.
    """
    for digests in shards:
        unread = [zone for zone, entries in digests.copies.items() if not entries]
        if unread:
            source = ", ".join(unread)
        elif len(digests.copies) > 1 and not digests.compared:
            source = "more than one log replica"
        else:
            continue
        return (
            f"no transaction log entry was read from {source}, so it is unknown whether "
            "the replicas of the log agree"
        )
    return None


def _describe_agreement(shards: Sequence[Digests], writes: int, entries: int) -> str:
    """Describe a passed audit of `writes` attempted writes against a log of `entries` entries."""
    log_size = format_count(entries, "entry", "entries")
    if writes:
        agreement = (
            f"the outcomes that clients saw for {format_count(writes, 'write')} agree with the "
            f"{log_size} of the transaction log"
        )
    else:  # the workload does not say which writes to expect in the log
        agreement = f"the transaction log has {log_size}"
    holders = format_count(sum(len(digests.nodes) for digests in shards), "node")
    if snapshots := sum(len(digests.snapshots) for digests in shards):
        holders += f" and {format_count(snapshots, 'snapshot')}"
    return f"{agreement}; replaying the log reproduces the data of {holders}"


def _describe_different_keys(shards: Sequence[Digests]) -> list[str]:
    """Describe each recorded key in which a node or a snapshot differs from the log."""
    return [f"{key.holder}, {_describe_difference(key)}" for each in shards for key in each.keys]


def _is_keyed(value: Any) -> bool:
    """Return whether an operation's value has the form [key, value]."""
    return isinstance(value, list) and len(value) == 2 and not isinstance(value[0], list)


def _evidence_example(type: ViolationType, op: Op, effect: Sequence[str]) -> dict[str, Any]:
    """Return one entry of the `examples` in a verdict's evidence."""
    return {"what": type.kind, "index": op.index, "effect": list(effect)}


def _report_operation(
    findings: Findings, type: ViolationType, pair: Pair, write: Pair | None = None, **fields: Any
) -> None:
    """Report a violation. `write` is the operation whose data the reply of `pair` reflects."""
    pairs = [pair] if write is None or write == pair else [write, pair]
    findings.report(
        type,
        [(each, _describe_operation(each)) for each in pairs],
        key=key_of(pair.invoke) if _is_keyed(pair.invoke.value) else None,
        first=write,
        wrong=pair,
        noun=noun_of_key([pair.invoke.f]),
        did=_describe_operation(pair),
        **fields,
    )


def _describe_operation(pair: Pair) -> str:
    """Describe an operation for a report, such as `wrote 3`."""
    value = freeze(in_group(*pair.value) if _is_keyed(pair.value) else pair.value)
    return action_text(Entry(pair.invoke.f, value, pair.type == "ok", pair.invoke.index, OPEN))


def _describe_key_mismatch(holder: str, digests: Digests) -> str | None:
    """Describe a key in which a node or snapshot differs from the log; None if none is known."""
    example = next((key for key in digests.keys if key.holder == holder), None)
    if example is None:
        return None
    number = digests.unlike[holder]
    among = "1 key," if number == 1 else f"{number} keys, such as"
    return (
        f"differs from a replay of the transaction log in {among} {_describe_difference(example)}"
    )


def _describe_difference(key: DifferentKey) -> str:
    return f"{key.key}: it has {key.held}, but the log has {key.logged}"

"""Analyzes an application's recorded commands once, for all checks of the database.

`kept-writes` reports lost acknowledged writes, and `linearizable` reports the wrong replies that no
lost write explains. The two are separate because a user may accept data loss as a known failure, in
a baseline. If a lost write violated both checks, such a baseline would hide every other violation.
"""

import math
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.checkers.datatypes.expiry import ClockErrors
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.models.base import INCONSISTENT
from harness.plugins.applications.checking.blocking import narrow_blocking
from harness.plugins.applications.checking.budget import budget_for
from harness.plugins.applications.checking.confirmation_results import without_model_defects
from harness.plugins.applications.checking.diagnosis import Diagnosis, Outcomes
from harness.plugins.applications.checking.empty_restarts import with_empty_restarts
from harness.plugins.applications.checking.evictions.periods import Periods
from harness.plugins.applications.checking.execution import overwritten_unread_keys
from harness.plugins.applications.checking.expectations import Expectation
from harness.plugins.applications.checking.formatting import (
    describe_command,
    describe_reply,
    is_error,
    key_text,
)
from harness.plugins.applications.checking.lineage import Lineage
from harness.plugins.applications.checking.loss_effects import LostWrite
from harness.plugins.applications.checking.loss_policy import LossPolicy
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import (
    AppOperation,
    by_database,
    sampled_writes,
)
from harness.plugins.applications.checking.search import SearchViolations
from harness.plugins.applications.checking.tolerated_losses import Losses, classify_losses
from harness.plugins.applications.checking.unnamed_keys import mark_unbounded_scripts
from harness.plugins.applications.checking.write_account import WriteAccount
from harness.plugins.applications.checking.write_coverage import WriteCoverage
from harness.plugins.applications.history.application import VERIFIED, TrafficSeen, Verified
from harness.plugins.applications.recording.command_classes import RETURNS_STORED_DATA
from harness.wording.sentences import format_count

NOTHING_READ: Final = (
    "no command read back data that the application had written, so there was nothing to check"
)


class Analysis(msgspec.Struct):
    """The result of checking a history.

    Attributes:
        found: The violations.
        outcomes: The replies that leave the result open.
        account: The fate of each acknowledged write.
        lineage: The epochs of the primaries.
        coverage: Which acknowledged writes were checked.
        verified: The totals of the operations that a first, streaming pass over the recording
            already found correct.
        policy: The data loss that the run allows.
        operations: The number of checked operations.
        observed: Whether some reply depends on an earlier operation.
        expected: The reply that the model expected, for each wrong reply that is reported in
            detail.
        losses: The lost writes in `found`, by whether the policy tolerates them.
        tolerated_reads: The number of reads from a stale primary that saw a tolerated lost write.
        evictions: Clauses that describe the keys which vanished under a memory limit.
        has_all_positions: Whether there are writes, and positions show which of them survived.
        warnings: The options of the policy that had less effect than the user may expect.
        unmatched: The patterns of --must-keep that match no written key.
    """

    found: SearchViolations
    outcomes: Outcomes
    account: WriteAccount
    lineage: Lineage
    coverage: WriteCoverage
    verified: Verified
    policy: LossPolicy
    operations: int = 0
    observed: bool = False
    expected: dict[AppOperation, Expectation] = {}
    losses: Losses = msgspec.field(default_factory=Losses)
    tolerated_reads: int = 0
    evictions: list[str] = []
    has_all_positions: bool = False
    warnings: list[str] = []
    unmatched: list[str] = []

    @property
    def written_keys(self) -> int:
        return self.coverage.written_keys + self.verified.keys


class Analyzer:
    """Replays and searches a history, and caches the result so that several checks can share it."""

    def __init__(self, model: ServerModel) -> None:
        self._model = model
        self._cached: tuple[Recorded, Analysis] | None = None

    def of(self, recorded: Recorded) -> Analysis:
        """Return the analysis of a history. The analysis of the most recent history is cached."""
        if self._cached is None or self._cached[0] is not recorded:
            self._cached = recorded, self._analyze(recorded)
        return self._cached[1]

    def describe(self, pair: Pair) -> str:
        """Return a short description of an operation's command, with the writes of its scripts."""
        return describe_command(pair, self._traced_writes)

    def _traced_writes(self, call: Sequence[Any]) -> list[Sequence[Any]]:
        """Return the commands that MONITOR showed for a script call and that may write.

        Unknown commands are included.
        """
        trace = self._model.trace_of(call) or ()
        accesses = (
            self._model.key_access_of([str(arg).encode() for arg in each[:2]]) for each in trace
        )
        return [
            each
            for each, access in zip(trace, accesses, strict=True)
            if access is None or access[0]
        ]

    def _analyze(self, recorded: Recorded) -> Analysis:
        model = self._model
        # The model accepts expiry times that are off by up to the run's clock error.
        model.slack_ms = math.ceil(ClockErrors(recorded).since(0) / 1e6)
        traffic = [event.what for event in recorded.events.of(TrafficSeen)]
        model.learn({sha: text for each in traffic for sha, text in each.scripts.items()})
        model.learn_reads(name for each in traffic for name in each.unmodelled_reads)
        lineage = Lineage(recorded)
        verified = next((each.verified for each in traffic if each.verified is not None), None)
        has_existing_data = not all(each.empty for each in traffic)
        # Replies to commands such as KEYS may include keys that the history lacks: pre-existing
        # keys, and keys that a first, streaming pass over the recording verified and omitted.
        model.shared = has_existing_data or verified is not None
        model.clustered = len({epoch.shard for epoch in lineage.epochs}) > 1
        databases = _prepare_databases(recorded, model, traffic)
        lineage = with_empty_restarts(lineage, recorded, model, [ops for ops, _ in databases])
        account = WriteAccount(0 if verified is None else verified.writes)
        account.count(op for ops, _ in databases for op in ops)
        policy = LossPolicy(recorded, model)
        diagnosis = Diagnosis(model, lineage, policy, account, Periods(recorded, lineage))
        coverage = WriteCoverage(model, lineage, account)
        coverage.add_sample(sampled_writes(recorded.pairs, model))
        found, outcomes, streamed = diagnosis.found, diagnosis.outcomes, verified or Verified()
        analysis = Analysis(
            found,
            outcomes,
            account,
            lineage,
            coverage,
            streamed,
            policy,
            streamed.commands - _count_verified_replica_reads(recorded),
            streamed.observed,
            diagnosis.expected,
        )
        model.budget = budget_for([op for ops, _ in databases for op in ops])
        analysis.warnings = [*policy.warnings(op for ops, _ in databases for op in ops)]
        everything = (op for ops, _ in databases for op in ops)
        analysis.unmatched = policy.unmatched(policy.spec.must_keep, everything)
        while databases:
            operations, unknown = databases.pop(0)
            # Servers that were already running may have replicas that the run does not know.
            if not has_existing_data:
                found.wrong += _impossible_waits(recorded, operations)
            replay = diagnosis.add(operations, unknown)
            coverage.add(operations, replay)
            analysis.operations += len(operations)
            analysis.observed = analysis.observed or _any_reply_depends_on_data(operations, model)
        diagnosis.evictions.finish()
        analysis.has_all_positions = diagnosis.has_all_positions and account.acknowledged > 0
        lost = merge_duplicate_losses(found.lost, account)
        account.report([each.write for each in lost])
        analysis.losses, tolerated = classify_losses(policy, lost, diagnosis.observed)
        found.stale = [read for read in found.stale if read not in tolerated]
        analysis.evictions = [*diagnosis.evictions.clauses()]
        analysis.tolerated_reads = len(tolerated)
        return analysis


def _count_verified_replica_reads(recorded: Recorded) -> int:
    """Return the number of replica reads in the sample, which are reported as unchecked."""
    return sum(p.outcome.how == VERIFIED and not recorded.on_primary(p) for p in recorded.pairs)


def _prepare_databases(
    recorded: Recorded, model: ServerModel, traffic: Sequence[TrafficSeen]
) -> list[tuple[list[AppOperation], set[bytes]]]:
    """Return (operations, keys with an unknown initial value) for each database of a history."""
    databases, unknown = by_database(recorded.primary_pairs, model), {}
    for database, operations in databases.items():
        narrow_blocking(operations, model)
        operations[:] = without_model_defects(operations, recorded)
        keys = {key for op in operations for key in op.keys}
        unknown[database] = _initially_unknown_keys(keys, database, traffic)
        mark_unbounded_scripts(operations, model, unknown[database])
    return [(operations, unknown[name]) for name, operations in databases.items()]


def _impossible_waits(
    recorded: Recorded, operations: Iterable[AppOperation]
) -> Iterator[AppOperation]:
    """Yield the WAITs that report more replicas than exist."""
    record = recorded.record
    # The endpoints of a service do not show how many replicas it has.
    found = None if record is None or record.environment.environment == "external" else record.found
    replicas = (
        {node: len(shard.nodes) - 1 for shard in found.shards for node in shard.nodes}
        if found is not None
        else {}
    )
    for op in operations:
        if op.value.name == "WAIT" and op.pair.done is not None:
            max_replicas = replicas.get(op.pair.done.node or "")
            if (
                max_replicas is not None
                and type(op.value.reply) is int
                and op.value.reply > max_replicas
            ):
                yield op


def _initially_unknown_keys(
    keys: set[bytes], database: str, traffic: Iterable[TrafficSeen]
) -> set[bytes]:
    """Return the keys of a database whose initial value is unknown."""
    unknown_keys: set[bytes] = set()
    for each in traffic:
        if each.before is not None:
            existing = {name.encode("latin-1") for name in each.before.get(database, ())}
            unknown_keys |= keys & existing
        elif not each.empty:
            return keys
    return unknown_keys


def _any_reply_depends_on_data(operations: list[AppOperation], model: ServerModel) -> bool:
    """Return whether some reply shows data that the application has written.

    Such a reply differs from the reply of an empty database. The model cannot predict every script,
    so a script's reply also counts if its trace reads a key that an earlier operation wrote.
    """
    begin = model.init()
    written_at: dict[bytes, int] = {}  # the history index of the reply to each key's first write
    for op in (op for op in operations if op.known):
        if any(written_at.get(key, OPEN) < op.call for key in _keys_read_by_scripts(op, model)):
            return True
        if model.step(begin, op.f, op.value, True) is INCONSISTENT:
            return True
        for key in op.keys if op.may_change_data else ():
            written_at.setdefault(key, op.ret)
    return False


def _keys_read_by_scripts(op: AppOperation, model: ServerModel) -> set[bytes]:
    """Return the keys from which an operation's scripts received stored data."""
    keys: set[bytes] = set()
    for call in op.value.commands if op.is_scripted and not is_error(op.value.reply) else ():
        for command in map(model.encoded, model.trace_of(call) or ()):
            writes, used = model.key_access_of(command) or (True, ())
            if not writes or command[0].upper() in RETURNS_STORED_DATA:
                keys.update(used)
    return keys and keys - overwritten_unread_keys(model, op, keys)


def merge_duplicate_losses(lost: Iterable[LostWrite], account: WriteAccount) -> list[LostWrite]:
    """Return each lost write once, in order of invocation.

    Keys are checked separately, so a transaction may be found lost once for each of its keys.
    """
    by_command: dict[Hashable, LostWrite] = {}
    for each in lost:
        command = account.command_of(each.write) or each.write.call
        first = by_command.setdefault(command, each)
        if first is not each:
            write = replace(first.write, keys=first.write.keys.union(first.keys, each.keys))
            losses = {**each.losses, **first.losses} if first.losses and each.losses else {}
            by_command[command] = first._replace(write=write, losses=losses)
    return sorted(by_command.values(), key=lambda each: each.write.call)


def why_unexplained(analysis: Analysis) -> str | None:
    """Describe a reply that is neither explained nor a proven violation; None without one."""
    if disputed := analysis.outcomes.disputed:
        return (
            "the servers' replication offsets disagree with their replies: "
            f"{describe_command(disputed[0].pair)} returned {describe_reply(disputed[0].pair)}, "
            "which only a write that seems to be lost explains"
        )
    if unexplained := analysis.outcomes.unexplained:
        unmeasured = analysis.lineage.unmeasured
        return (
            f"{describe_command(unexplained[0].pair)} returned "
            f"{describe_reply(unexplained[0].pair)}, which is either wrong or shows lost writes; "
            "no replication offset shows which writes survived"
            + (f", because {unmeasured}" if unmeasured else "")
        )
    if undecided := analysis.found.undecided:
        why = (
            "the check is incomplete, so more writes may be lost than it reports"
            if analysis.found.lost
            else "too many commands were in flight at once"
        )
        return (
            f"the search could not decide {format_count(len(undecided), 'group')} of related keys, "
            f"including the key {key_text(min(map(min, undecided)))}: {why}"
        )
    return None

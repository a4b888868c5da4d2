"""Finds the lost writes and wrong replies behind the replies that a replay could not explain.

One explanation covers all keys of a failover, and treats a remaining wrong reply as undecided. That
suffices if any loss makes the run invalid. If the run allows some loss, the keys that are unrelated
to the allowed loss are diagnosed again on their own, so that it neither hides nor proves a
violation on those keys.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from harness.redis.application.checking.failovers import (
    FailoverExplainer,
    FailoverExplanation,
    connected_key_groups,
)
from harness.redis.application.checking.loss_policy import LossPolicy
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation, as_delivered
from harness.redis.application.checking.replay import Replay
from harness.redis.application.checking.search import Search
from harness.redis.application.checking.write_coverage import TrackingReplay


class Diagnosis:
    """Collects the violations of a history, database by database.

    Attributes:
        found: The violations, including the lost writes that the policy may tolerate.
        observed: For each stale read that saw an undone write, the undone writes on its keys.
    """

    def __init__(
        self, model: ServerModel, failovers: FailoverExplainer, policy: LossPolicy
    ) -> None:
        self._model, self._failovers, self._policy = model, failovers, policy
        self._search = Search(model)
        self.found = self._search.found
        self.observed: dict[AppOperation, list[list[AppOperation]]] = {}
        self._undone: list[AppOperation] = []  # the writes that failovers undid in this database

    def add(
        self, operations: list[AppOperation], replay: TrackingReplay, unknown: Collection[bytes]
    ) -> None:
        """Add the violations in one database, given the finished replay of its operations."""
        found, self._undone = self.found, []
        found.wrong += replay.miscounts
        before = len(found.lost), len(found.stale), len(found.wrong), len(found.undecided)
        self._diagnose(operations, replay, unknown)
        lost = [*self._undone, *(each.write for each in found.lost[before[0] :])]
        exempt = [op for op in lost if self._policy.exemption(op)]
        if not exempt:
            if found.lost:
                replay.ignore_scripts_after_loss(operations)
            return
        groups = connected_key_groups([*operations, *replay.listing_reads])

        def related_keys(ops: Iterable[AppOperation]) -> set[bytes]:
            members = {id(groups[key]): groups[key][0] for op in ops for key in op.keys}
            return set[bytes]().union(*members.values())

        suspects = related_keys([*replay.unexplained, *replay.bound])
        replay.ignore_scripts_after_loss(op for op in operations if op.keys & suspects)
        if not any(op.whole for op in exempt):
            protected = groups.keys() - related_keys(exempt)
            again = self._diagnose_alone(operations, replay, unknown, suspects & protected).found

            # The replay explained every reply on the keys outside `suspects`. A finding on such a
            # key only shows that the explanation undid more writes than necessary.
            related = suspects - protected

            def is_related(keys: Iterable[bytes]) -> bool:
                return not related.isdisjoint(keys)

            lost_at, stale_at, wrong_at, undecided_at = before
            found.lost[lost_at:] = [e for e in found.lost[lost_at:] if is_related(e.keys)]
            found.stale[stale_at:] = [e for e in found.stale[stale_at:] if is_related(e.keys)]
            found.wrong[wrong_at:] = [e for e in found.wrong[wrong_at:] if is_related(e.keys)]
            found.undecided[undecided_at:] = filter(is_related, found.undecided[undecided_at:])
            found.lost += again.lost
            found.stale += again.stale
            found.wrong += again.wrong
            found.undecided += again.undecided
        # The replay counted the keys of the lost writes, so it cannot check a later DBSIZE.
        first = min(op.call for op in exempt)
        if unchecked := {op for op in replay.miscounts if op.ret > first}:
            found.wrong[:] = [op for op in found.wrong if op not in unchecked]
            replay.skipped.add("DBSIZE")

    def _diagnose_alone(
        self,
        operations: Sequence[AppOperation],
        replay: Replay,
        unknown: Collection[bytes],
        keys: set[bytes],
    ) -> Diagnosis:
        """Return the diagnosis of only the operations on `keys`."""
        alone = Diagnosis(self._model, self._failovers, self._policy)
        if keys:
            subset = [op for op in operations if op.whole or op.keys & keys]
            again = Replay(self._model, self._model.keyspace(unknown))
            again.run(subset)
            # The subset has no listings, such as KEYS, so their findings come from the full replay.
            again.listing_reads += [op for op in replay.listing_reads if op.keys & keys]
            listed = set(again.listing_reads)
            again.unexplained += [op for op in replay.unexplained if op in listed]
            alone._diagnose(subset, again, unknown)
        return alone

    def _diagnose(
        self, operations: list[AppOperation], replay: Replay, unknown: Collection[bytes]
    ) -> None:
        found = self.found
        if replay.unexplained or replay.bound:
            self._search_unexplained(operations, replay, unknown)
        if (
            found.lost
            and sum(each.write.is_undelivered for each in found.lost) == found.count
            and not any(self._policy.exemption(each.write) for each in found.lost)
        ):
            # The application received no acknowledgement for any of the lost writes. Such losses
            # are harmless only if no delivered reply depends on the writes, so check again with
            # only the delivered replies.
            delivered = list(as_delivered(operations))
            delivered_replay = Replay(self._model, self._model.keyspace(unknown))
            delivered_replay.run(delivered)
            self._search_unexplained(delivered, delivered_replay, unknown)

    def _search_unexplained(
        self, operations: list[AppOperation], replay: Replay, unknown: Collection[bytes]
    ) -> None:
        """Search for an order, or for lost writes, that explains the unexplained replies."""
        search = self._search
        all_operations = sorted([*operations, *replay.listing_reads], key=lambda op: op.call)
        unexplained, previous_count = replay.unexplained, search.found.count
        if unexplained and not self._try_explain_by_failovers(all_operations, unexplained, unknown):
            search.check(all_operations, unexplained, unknown)
        if replay.bound and search.found.count == previous_count and not self._undone:
            # The replay explained these replies without regard to the order within pipelines, so a
            # full search must confirm them.
            search.check(all_operations, replay.bound, unknown)

    def _try_explain_by_failovers(
        self,
        operations: list[AppOperation],
        unexplained: list[AppOperation],
        unknown: Collection[bytes],
    ) -> bool:
        """Report the writes that failovers lost; return False if the general search must run."""
        if not self._failovers.occurred(operations):
            return False
        explained = self._failovers.explain(operations, unknown)
        if not explained.lost and not explained.stale:
            if explained.unexplained:
                return False
            if explained.undone and all(map(self._policy.is_exempt, explained.undone)):
                self._undone += explained.undone
                return True
            return len(explained.left) == len(operations)
        # An explanation by failovers is not a proof. Losses are reported only if the search shows
        # that some keys have no valid order without a loss.
        proven = self._search.refutes(operations, unexplained, unknown)
        if proven:
            self.found.lost += explained.lost
            self.found.stale += explained.stale
            if self._policy.allows_loss:
                self._note_undone_writes(explained)
            self._search.check_after_losses(explained.left, explained.unexplained, unknown)
        elif proven is None:
            self.found.undecided.append(frozenset(key for op in unexplained for key in op.keys))
        return proven is not False

    def _note_undone_writes(self, explained: FailoverExplanation) -> None:
        """Record the undone writes, and which of them each stale read may have seen."""
        self._undone += explained.undone
        by_key: dict[tuple[str, bytes | None], list[AppOperation]] = {}
        for op in explained.undone:
            for key in [None] if op.whole else op.keys:
                by_key.setdefault((op.node, key), []).append(op)
        for read in explained.saw_undone:
            names = [(read.node, key) for key in (None, *read.keys)]
            self.observed[read] = [by_key[name] for name in names if name in by_key]

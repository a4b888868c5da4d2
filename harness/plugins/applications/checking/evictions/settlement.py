"""Gives the writes of vanished keys their fate: evicted, undetermined or lost.

Each vanished key uses up one eviction that was counted while it could vanish. A key for which none
remains is undetermined if its interval includes uncounted evictions, and otherwise lost. A
disappearance that is not proven for one key is charged last, and is at worst undetermined.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from copy import deepcopy
from itertools import chain, pairwise
from typing import NamedTuple

from msgspec.structs import replace

from harness.plugins.applications.checking.evictions.finder import EvictionFinder, Vanished
from harness.plugins.applications.checking.evictions.key_histories import (
    KeyHistories,
    deletes_several_keys,
)
from harness.plugins.applications.checking.evictions.periods import Matching, Options, Periods
from harness.plugins.applications.checking.evictions.unobserved import (
    Unobserved,
    unobserved_intervals,
)
from harness.plugins.applications.checking.loss_effects import KeyLoss, LostWrite
from harness.plugins.applications.checking.loss_policy import LossPolicy
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.search import Search, connected_key_components
from harness.plugins.applications.checking.witnesses import Witness
from harness.plugins.applications.checking.write_account import Fate, WriteAccount
from harness.plugins.applications.history.eviction_marks import EvictionMarks, marked, marks_of
from harness.wording.sentences import format_count


class _Entry(NamedTuple):
    """A vanished key with its writes.

    Attributes:
        is_uncounted: Whether some of `options` have no count.
        is_counted: Whether some of `options` have a count.
    """

    vanished: Vanished
    writes: list[AppOperation]
    options: Options
    is_uncounted: bool
    is_counted: bool


class Evictions:
    """Settles the vanished keys of a history, database by database.

    Attributes:
        keys: The number of vanished keys by fate.
    """

    def __init__(
        self,
        model: ServerModel,
        periods: Periods,
        policy: LossPolicy,
        search: Search,
        account: WriteAccount,
    ) -> None:
        self.keys = Counter[Fate]()
        self._model, self._periods, self._policy = model, periods, policy
        self._search, self._account = search, account
        self._matching = Matching(periods.all)
        self._searched: set[bytes] = set()  # the keys for which searches may assume evictions
        self._protected = Counter[str]()  # the evicted keys of --must-keep, by eviction policy
        # `finish` settles the next two, because all databases share the evictions.
        self._deferred: list[tuple[_Entry, KeyHistories]] = []
        self._unobserved: list[tuple[bytes, Iterator[Unobserved]]] = []
        self._unidentified = 0  # the deferred entries for which no eviction remained
        self._doubted: set[bytes] = set()  # the keys of --must-keep that may have been evicted

    def clauses(self) -> Iterator[str]:
        """Yield descriptions of the vanished keys."""
        for policy, count in self._protected.items():
            yield (
                f"maxmemory-policy {policy} evicted {format_count(count, 'key')} that --must-keep "
                "protects: raise maxmemory, or choose a policy that spares such keys"
            )
        if (count := self.keys["evicted"] - self._unidentified) > 0:
            yield f"evictions explain {format_count(count, 'missing key')}"
        if count := self.keys["lost"]:
            yield f"{format_count(count, 'more key')} vanished than the servers evicted at the time"
        if count := self.keys["undetermined"]:
            yield (
                f"{format_count(count, 'missing key')} may have been evicted while evictions were "
                "not counted (--may-lose accepts that)"
            )
        if self._unidentified:
            yield (
                f"replies suggest that {format_count(self._unidentified, 'more key')} vanished "
                "than the servers counted as evicted, but do not prove which"
            )
        if self._doubted:
            yield (
                f"{format_count(len(self._doubted), 'key')} that --must-keep protects may have "
                "been evicted, and then overwritten or expired unread: raise maxmemory, or choose "
                "a policy that spares such keys"
            )

    # --- evictions that a write concealed

    def allow_in_search(self, histories: KeyHistories, keys: Iterable[bytes]) -> None:
        """Let the search assume an eviction of the keys wherever a period allows one."""
        for key in keys:
            history = histories.by_key[key]
            for at, op in enumerate(history):
                last = next((i for i in reversed(range(at)) if history[i].ret < op.call), at)
                marks = marks_of(op.value)
                if self._periods.allow(op, history[last:at], has_ttl=False):
                    op.value = marked(op.value, marks._replace(evictable=marks.evictable | {key}))
                elif self._periods.allow(op, history[last:at], has_ttl=True):
                    op.value = marked(op.value, marks._replace(volatile=marks.volatile | {key}))
                else:
                    continue
                self._searched.add(key)

    def separate_keys(self, histories: KeyHistories, unexplained: Container[AppOperation]) -> None:
        """Keep the counts that multi-key deletions return from joining a cache into one search."""
        for op in filter(deletes_several_keys, histories.all):
            if op not in unexplained and self._periods.allow(op, (), has_ttl=True):
                op.value = marked(op.value, marks_of(op.value)._replace(ignores_reply=True))

    def by_single_keys(self, suspects: Iterable[AppOperation]) -> list[AppOperation]:
        """Split suspects by key where a joint search would try every combination of evictions."""
        return [
            each
            for op in suspects
            for each in (
                [op]
                if self._searched.isdisjoint(op.keys)
                else [replace(op, keys=frozenset([key])) for key in sorted(op.keys)]
            )
        ]

    def find_concealed(
        self,
        finder: EvictionFinder,
        histories: KeyHistories,
        unexplained: Sequence[AppOperation],
        unknown: Collection[bytes],
    ) -> None:
        """Search for the evictions that a replay cannot find, and add them to `finder`.

        For example, SADD returns 1 whether or not its set was evicted, and only a later SMEMBERS
        shows that. The search proves one eviction in each group of related keys.
        """
        suspects = {key for op in unexplained for key in op.keys}
        by_key = defaultdict(list)
        for each in finder.vanished:
            by_key[each.key].append(each)
        refuted = {}
        for keys, subset in connected_key_components(histories.all, suspects, self._model):
            shown = [
                replace(op, keys=op.keys & keys)
                for op in unexplained
                if not keys.isdisjoint(op.keys)
            ]
            if self._search.refutes(subset, shown, unknown):
                refuted[keys] = shown
            self.allow_in_search(histories, keys)
            for key in keys & self._searched:
                # Only after an unexplained reply can the replay miss an eviction in a read.
                since = min(op.call for op in (*shown, *(each.shown for each in by_key[key])))
                _allow_return(finder, key, [op for op in histories.by_key[key] if op.call >= since])
        for keys, subset in connected_key_components(histories.all, suspects, self._model):
            if keys in refuted and self._search.refutes(subset, refuted[keys], unknown) is False:
                for each in (each for key in keys & suspects for each in by_key[key]):
                    each.is_charged = False
                op = refuted[keys][0]
                finder.vanished.append(Vanished(min(op.keys), op, True, -1, tuple(sorted(keys))))

    # --- the account

    def settle(
        self,
        finder: EvictionFinder,
        histories: KeyHistories,
        unexplained: Container[AppOperation],
        unknown: Collection[bytes],
    ) -> None:
        """Enter the writes of the vanished keys of one database, and report those that fail."""
        policy, entries = self._policy, list(self._entries(finder.vanished, histories))
        # A key is blamed only if no assignment excuses it, so the dispensable keys come last.
        entries.sort(key=lambda each: policy.may_lose_key(each.vanished.key))
        trial = deepcopy(self._matching)
        is_short = any(
            _charge(trial, each) != "evicted"
            for each in entries
            if not (each.is_uncounted and policy.may_lose_key(each.vanished.key))
        )
        doubtful = [
            each
            for each in entries
            if is_short or policy.must_keep_key(each.vanished.key)
            if not _is_certain(each.vanished, histories)
        ]
        if doubtful:
            self.separate_keys(histories, unexplained)
        unproven = set(self._unproven(doubtful, histories, unknown))
        entries = [each for each in entries if each.vanished not in unproven]
        for each in entries:
            if not each.is_uncounted:
                self._enter(each, _charge(self._matching, each))
        # These keys must not use up the evictions that the keys of another database need.
        remaining = deepcopy(self._matching)
        for each in entries:
            if each.is_uncounted:
                self._enter(each, _charge(remaining, each))
        self._deferred += ((each, histories) for each in _needing_own_eviction(entries, histories))
        flushes = [op for op in histories.all if op.whole]
        end_ms = max((op.value.ended_ms for op in histories.all if op.known), default=0)
        for key, states in finder.protected.items() if self._periods.has_evictions else ():
            history = chain(histories.by_key[key], flushes)
            intervals = unobserved_intervals(self._model, key, history, states, end_ms)
            self._unobserved.append((key, intervals))

    def finish(self) -> None:
        """Settle what depends on the evictions that remain after every database is settled."""
        doubted = set[tuple[bytes, AppOperation]]()
        for entry, histories in self._deferred:
            if self._matching.add(entry.options):
                continue
            self._unidentified += entry.is_counted
            shown = entry.vanished.shown
            for key in entry.vanished.candidates:
                if (key, shown) not in doubted:
                    doubted.add((key, shown))
                    writes = _writes_before(shown, histories.lifetime(key, shown))
                    self._account.enter("undetermined", writes)
        periods = self._periods
        for key, intervals in self._unobserved:
            for writes, ops, until, has_ttl in intervals:
                options = tuple(periods.before(ops[-1], ops, has_ttl=has_ttl, until=until))
                is_uncounted = any(periods.all[number].keys is None for number in options)
                if writes and (is_uncounted or self._matching.add(options, dry_run=True)):
                    self._doubted.add(key)
                    self._account.enter("undetermined", writes)

    def _entries(self, vanished: Iterable[Vanished], histories: KeyHistories) -> Iterator[_Entry]:
        shared: dict[Options, Options] = {}  # interned, to save memory
        firsts: dict[AppOperation, list[AppOperation]] = {}
        for each in vanished:
            key, shown = each.key, each.shown
            lifetime = histories.lifetime(key, shown, each.absent_at)
            if each.suspects and shown not in firsts:
                firsts[shown] = [histories.by_key[k][0] for k in {*shown.keys, *each.suspects}]
                if _is_marked_deletion(shown):
                    keys = shown.keys
                    firsts[shown] = [op for k in keys for op in histories.lifetime(k, shown)[:1]]
                self._doubt_protected(each, histories)
            earlier = firsts.get(shown) or histories.since_last_seen(key, lifetime, shown)
            options = tuple(self._periods.before(shown, earlier, has_ttl=each.has_ttl))
            counts = [self._periods.all[number].keys for number in options]
            options = shared.setdefault(options, options)
            yield _Entry(
                each, _writes_before(shown, lifetime), options, None in counts, any(counts)
            )

    def _doubt_protected(self, vanished: Vanished, histories: KeyHistories) -> None:
        """Make the keys of --must-keep undetermined if they or other keys may have vanished."""
        protected = list(filter(self._policy.must_keep_key, vanished.suspects))
        for key in protected if len(protected) < len(vanished.suspects) else ():
            lifetime = histories.lifetime(key, vanished.shown)
            self._account.enter("undetermined", _writes_before(vanished.shown, lifetime))

    def _unproven(
        self, entries: Iterable[_Entry], histories: KeyHistories, unknown: Collection[bytes]
    ) -> Iterator[Vanished]:
        """Yield the disappearances that another order of concurrent commands may explain."""
        by_key = defaultdict(list)
        for each in entries:
            if each.vanished.suspects:  # a search of one key cannot prove it
                each.vanished.is_charged = False
            else:
                by_key[each.vanished.key].append(each)
        for keys, subset in connected_key_components(histories.all, by_key, self._model):
            for each in (each for key in sorted(keys) for each in by_key.get(key, ())):
                key, shown = each.vanished.key, each.vanished.shown
                marks = marks_of(shown.value)
                others = (marks.evicted | marks.evictable | marks.volatile) - {key}
                marks = EvictionMarks(returned=marks.returned, evictable=others)
                without = [
                    replace(op, value=marked(op.value, marks)) if op.call == shown.call else op
                    for op in subset
                ]
                suspect = replace(shown, keys=frozenset([key]))
                if (is_proven := self._search.refutes(without, [suspect], unknown)) is None:
                    self._account.enter("undetermined", each.writes)
                if not is_proven:
                    yield each.vanished

    def _enter(self, entry: _Entry, fate: Fate) -> None:
        key, shown = entry.vanished.key, entry.vanished.shown
        is_protected = all(map(self._policy.must_keep_key, entry.vanished.candidates))
        if is_protected and fate == "evicted" and entry.options:
            self._protected[self._periods.all[entry.options[0]].policy] += 1
        else:
            self.keys[fate] += 1
        periods = (self._periods.all[number] for number in entry.options)
        counted = next((each for each in periods if each.keys), None)
        self._account.enter(fate, entry.writes, Witness("evicted", key, shown, period=counted))
        if is_protected or fate == "lost":
            found, losses = self._search.found, {key: KeyLoss(2**62, 0, "reverted")}
            found.lost += (LostWrite(write, shown, losses) for write in entry.writes)
            found.wrong += [] if entry.writes else [shown]


def _is_marked_deletion(op: AppOperation) -> bool:
    return deletes_several_keys(op) and bool(marks_of(op.value).evicted)


def _is_certain(vanished: Vanished, histories: KeyHistories) -> bool:
    """Return whether a disappearance needs no search, because no other order can explain it."""
    if _is_marked_deletion(shown := vanished.shown):
        return all(histories.is_certain_before(key, shown) for key in shown.keys)
    return all(map(histories.is_sequential, vanished.candidates))


def _needing_own_eviction(entries: Sequence[_Entry], histories: KeyHistories) -> Iterator[_Entry]:
    """Yield the uncharged entries for whose eviction no other entry can stand.

    Two replies can show the same eviction only if they share a key that was not replaced between
    them.
    """
    groups = defaultdict(list)
    for entry in entries:
        each = entry.vanished
        groups[each.is_charged, each.shown, each.candidates].append(entry)
    shared = {key for is_charged, _, keys in groups if not is_charged for key in keys}
    charged = defaultdict[tuple[bytes, int], list[Vanished]](list)  # by key and its first write
    for is_charged, shown, keys in sorted(groups, key=lambda g: (not g[0], len(g[2]))):
        group = groups[is_charged, shown, keys]
        values = [
            (k, op.call) for k in keys if k in shared for op in histories.lifetime(k, shown)[:1]
        ]
        if not is_charged:
            group = group[len({other for value in values for other in charged[value]}) :]
            yield from group
        for value in values:
            charged[value] += (entry.vanished for entry in group)


def _charge(matching: Matching, entry: _Entry) -> Fate:
    if not entry.vanished.is_charged:
        return "evicted" if entry.is_counted else "undetermined"
    if matching.add(entry.options):
        return "evicted"
    return "undetermined" if entry.is_uncounted else "lost"


def _writes_before(shown: AppOperation, operations: Iterable[AppOperation]) -> list[AppOperation]:
    return [op for op in operations if op.may_change_data and op.ret < shown.ret]


def _allow_return(finder: EvictionFinder, key: bytes, history: Sequence[AppOperation]) -> None:
    """Let the search assume that the next primary still has a key whose eviction a reply showed."""
    for last, op in pairwise(history):
        if last.known and not last.may_change_data and finder.may_return(last, op):
            marks = marks_of(op.value)
            op.value = marked(op.value, marks._replace(returned=marks.returned | {key}))

"""Finds the violations in one log.

All acknowledgements and polls together show which records exist. A correct poll is a slice of those
records, which one list comparison confirms. Only the other polls are examined record by record.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from functools import cached_property
from itertools import accumulate, chain, pairwise
from math import inf
from typing import NamedTuple

from harness.checkers.log.events import Record, Value
from harness.checkers.log.operations import BEGINNING, POSITION, Append, Log, Poll
from harness.checkers.log.trimming import HighestPosition, Trimming

Source = Append | Poll  # an operation that shows a record


class Violation(NamedTuple):
    """A contradiction between two operations, or within `wrong`.

    Attributes:
        id: The type, in `harness.violations`.
        record: The affected record. Its position is None if no reply has it.
        first: The operation that shows `other` or, without `other`, `record`.
        other: A record that contradicts `record`.
    """

    id: str
    record: tuple[int | None, Value]
    wrong: Source
    first: Source | None = None
    other: Record | None = None


class LogAnalysis:
    """Compares the operations on one log.

    Args:
        acknowledged_only: The record of an indeterminate append may vanish, so it proves nothing
            about other replies.
    """

    def __init__(self, log: Log, *, acknowledged_only: bool = False) -> None:
        self._log = log
        appends = log.appends.items() if acknowledged_only else ()
        self._unconfirmed = {v for v, a in appends if a.outcome == "info"}
        self._acknowledged = {v: a for v, a in log.appends.items() if a.outcome == "ok"}
        # Unlike a set, a dict keeps the records almost sorted, and independent of string hashes.
        known = dict.fromkeys(chain.from_iterable(map(self._binding_records, log.polls)))
        self._polled = {value: position for position, value in known}
        unique = len(self._polled) == len(known)
        self._unread: list[Append] = []
        for value, append in self._acknowledged.items():
            if (polled := self._polled.get(value)) is None:
                self._unread.append(append)
            if append.position != polled and append.position is not None:
                known[append.position, value] = None
                unique = unique and polled is None
        self._records = sorted(known, key=POSITION)
        self._is_consistent = unique and len(dict(self._records)) == len(known)
        self._lost: set[Value] = set()
        self._start = Trimming(log, self._records).start

    def violations(self, *, real_time: bool) -> Iterator[Violation]:
        """Yield the violations. A lost record is reported once, however many polls skip it."""
        appends = [self._log.appends.get(value) for _, value in self._records]
        suspects = list(self._suspect_polls(appends))
        yield from self._lost_records(suspects)
        if not self._is_consistent:
            yield from self._contradictions()
        if not (real_time and _follow_real_time(appends)):
            yield from self._reordered_appends(real_time)
        yield from self._unexpected_values(suspects)
        retained = [r for r in self._records if r[1] not in self._lost] if suspects else []
        for poll in suspects:
            yield from self._reordered_records(poll)
            for id, gap in self._gaps(poll, retained):
                yield Violation(id, retained[gap.start], poll, self._sources[retained[gap.start]])

    def stale_reads(self) -> Iterator[Violation]:
        """Yield the reads before the final read that end too early. Call `violations` first."""
        if not (reads := self._log.reads[:-1]):
            return
        records = [r for r in self._records if r[1] not in self._lost]
        shown = [(self._first_source(record).ret, i) for i, record in enumerate(records)]
        earliest = list(accumulate(reversed(shown), min))[::-1]  # of each suffix of the log
        for read in reads:
            end = max([self._start(read) - 1, *map(POSITION, read.records)])
            if (following := bisect_right(records, end, key=POSITION)) < len(records):
                ret, i = earliest[following]
                if ret < read.call:
                    yield Violation(
                        "log-read-stale", records[i], read, self._first_source(records[i])
                    )

    def counts(self) -> dict[str, int]:
        """Count the acknowledged records, and those that no reader received."""
        missing = self._unread
        start = max(map(self._start, self._log.polls), default=BEGINNING) if missing else BEGINNING
        trimmed = sum(each.position is not None and each.position < start for each in missing)
        return {
            "acknowledged": len(self._acknowledged),
            "trimmed_unread": trimmed,
            "unread": len(missing) - trimmed,
        }

    def _binding_records(self, poll: Poll) -> list[Record]:
        """Return the records of a poll with which all other replies must agree."""
        if not self._unconfirmed:
            return poll.records
        return [record for record in poll.records if record[1] not in self._unconfirmed]

    @cached_property
    def _sources(self) -> dict[Record, Source]:
        """Map each record to its acknowledged append, or else to the first poll that had it."""
        sources: dict[Record, Source] = {
            (a.position, v): a for v, a in self._acknowledged.items() if a.position is not None
        }
        for poll in sorted(self._log.polls, key=lambda poll: poll.ret):
            for record in self._binding_records(poll):
                sources.setdefault(record, poll)
        return sources

    def _first_source(self, record: Record) -> Source:
        """Return the record's source, or an earlier acknowledgement that has no position."""
        source = self._sources[record]
        return min(source, self._acknowledged.get(record[1], source), key=lambda each: each.ret)

    @cached_property
    def _acknowledged_end(self) -> HighestPosition:
        appends = self._acknowledged
        return HighestPosition((appends[v].ret, at) for at, v in self._records if v in appends)

    def _lowest_position(self, append: Source) -> float:
        """Return a lower bound for an unknown position: it follows those of earlier appends."""
        highest = self._acknowledged_end.before(append.call)
        return 0 if highest == BEGINNING else highest + 1

    def _suspect_polls(self, appends: list[Append | None]) -> Iterator[Poll]:
        """Yield the polls that are not simply the next records, all appended in time."""
        records, positions = self._records, list(map(POSITION, self._records))
        invoked = [inf if a is None or a.outcome == "fail" else a.call for a in appends]
        for poll in self._log.polls:
            if received := poll.records:
                i = bisect_right(
                    positions, received[0][0] - 1 if poll.after is None else poll.after
                )
                end = i + len(received)
                if received != records[i:end] or max(invoked[i:end]) > poll.ret:
                    yield poll

    def _gaps(self, poll: Poll, records: list[Record]) -> Iterator[tuple[str, slice]]:
        """Yield each range of `records` that a poll passed over, with the type of violation."""
        bounds: list[float] = sorted(map(POSITION, self._binding_records(poll)))
        if poll.after is not None:
            bounds = [poll.after, *bounds[bisect_right(bounds, poll.after) :]]
        trimmed = self._start(poll) - 1
        for low, high in pairwise(bounds):
            first = bisect_right(records, max(low, trimmed), key=POSITION)
            if first < len(records) and records[first][0] < high:
                id = "log-resume-gap" if low == poll.after != BEGINNING else "log-record-skipped"
                yield id, slice(first, bisect_left(records, high, key=POSITION))

    def _lost_records(self, suspects: list[Poll]) -> Iterator[Violation]:
        """Yield the records that the final read lacks, or that were skipped and never received."""
        if self._log.reads:
            final = self._log.reads[-1]
            present, start = {value for _, value in final.records}, self._start(final)
            absent: list[tuple[tuple[int | None, Value], Source]] = [
                ((self._polled.get(v) if a.position is None else a.position, v), a)
                for v, a in self._acknowledged.items()
                if v not in present
            ]
            absent += [
                (r, self._sources[r])
                for r in self._records
                if r[1] not in present and r[0] >= start
            ]
            for (position, value), source in absent:
                lowest = self._lowest_position(source) if position is None else position
                is_due = source.ret < final.call and lowest >= start
                if is_due and value not in self._lost and value in self._log.appends:
                    self._lost.add(value)
                    yield Violation("log-record-lost", (position, value), final, source)
        if not suspects:
            return
        unread = [r for r in self._records if r[1] not in self._polled and r[1] not in self._lost]
        for poll in reversed(suspects if unread else ()):
            for _, gap in self._gaps(poll, unread):
                for record in unread[gap]:
                    self._lost.add(record[1])
                    yield Violation("log-record-lost", record, poll, self._sources[record])
                del unread[gap]

    def _contradictions(self) -> Iterator[Violation]:
        """Yield the positions with several values, and the values with several positions."""
        for id, field in (("log-position-conflict", 0), ("log-record-duplicated", 1)):
            earliest: dict[Value, Record] = {}
            for record, source in self._sources.items():
                if (other := earliest.setdefault(record[field], record)) != record:
                    yield Violation(id, record, source, self._sources[other], other)

    def _reordered_appends(self, real_time: bool) -> Iterator[Violation]:
        """Yield the appends that precede an earlier append in the log.

        Going backwards through the log, it suffices to compare with the append that ended first.
        """
        ranks = {} if real_time else {value: i for i, value in enumerate(self._acknowledged)}
        earliest: dict[int | str | None, tuple[int, Record]] = {}  # by process, or for all
        for record in reversed(self._records):
            append = self._acknowledged.get(record[1])
            if append is None or append.position not in (record[0], None):
                continue
            if real_time:
                group, began, ended = None, append.call, append.ret
            else:  # ranks also order the appends within a transaction
                group, began, ended = append.process, ranks[record[1]], ranks[record[1]]
            later = earliest.get(group)
            if later is None or ended < later[0]:
                earliest[group] = ended, record
            elif later[0] < began and (other := later[1])[0] > record[0]:
                first = self._acknowledged[other[1]]
                yield Violation("log-appends-reordered", record, append, first, other)

    def _unexpected_values(self, suspects: list[Poll]) -> Iterator[Violation]:
        found: dict[Value, Violation] = {}
        for poll in suspects:
            for record in poll.records:
                append = self._log.appends.get(record[1])
                if append is None or append.call > poll.ret:
                    id = "log-record-never-appended"
                elif append.outcome == "fail":
                    id = "log-failed-append-visible"
                else:
                    continue
                found.setdefault(record[1], Violation(id, record, poll, append))
        yield from found.values()

    @staticmethod
    def _reordered_records(poll: Poll) -> Iterator[Violation]:
        """Yield the first record of a poll that does not advance the reader."""
        for i, record in enumerate(poll.records):
            if poll.after is not None and record[0] <= poll.after:
                yield Violation("log-reader-rewound", record, poll)
                return
            if i and record[0] <= poll.records[i - 1][0]:
                yield Violation("log-records-reordered", record, poll, other=poll.records[i - 1])
                return


def _follow_real_time(appends: list[Append | None]) -> bool:
    """Return whether no append ended before a preceding append began: the fast, common case."""
    latest = -1
    for append in filter(None, appends):
        if append.call > latest:
            latest = append.call
        elif append.ret < latest:
            return False
    return True

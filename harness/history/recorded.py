"""A history with the derived data that checkers and reports need, each computed once."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

from harness.history.columns import Columns, columns_of
from harness.history.fault_table import facts_in
from harness.history.fault_timeline import fault_spans
from harness.history.faults import refute_pauses
from harness.history.operations import History, Op, Pair
from harness.history.table import OperationTable
from harness.history.values.keyed_values import key_of, payload_of
from harness.wording.names import Naming

if TYPE_CHECKING:
    from harness.history.events import Events
    from harness.history.fault_timeline import FaultSpan
    from harness.history.record import RunRecord


@dataclass(frozen=True, slots=True)
class Read:
    """A successful read of a list.

    Attributes:
        node: The node that replied.
        call: The index of the invocation. Indices follow real time even if timestamps are equal.
        ret: The index of the completion.
        called: The time of the invocation, in ns.
        time: The time of the completion, in ns.
        role: The role that the node reported.
        server: See `Op.server`.
    """

    key: Hashable
    node: str
    value: tuple[Any, ...]
    call: int
    ret: int
    called: int
    time: int
    process: int | str
    role: str | None
    server: str | None = None


class Recorded:
    """A history with derived data, such as operation pairs and events, computed on first access.

    Access raises `HistoryError` if the completions do not match the invocations.

    `history`, `pairs` and the lists derived from them need an object for each operation. Code that
    runs for every workload queries `table` instead, so that long runs stay cheap.
    """

    may_lack_lines = True  # False if the reader has verified that the indices are consecutive

    def __init__(
        self,
        history: History | Callable[[], History],
        record: RunRecord | None = None,
        *,
        fenced: bool = False,
    ) -> None:
        """Wrap a history.

        Args:
            history: The history, or a function that reads it on first access.
            record: The content of test.json, if the history belongs to a run.
            fenced: The target guarantees that replicas refuse operations meant for the primary.
                Every reply to such an operation therefore counts as a reply of the primary.
        """
        self.fenced = fenced
        self._history = history
        self.record = record
        self.imported_faults: Sequence[FaultSpan] = ()
        self.keys_of: Callable[[Op], Sequence[str]] = lambda op: ()  # as named on the servers
        self._columns: dict[tuple[bool, bool, bool], Columns] = {}
        self._derived: dict[Hashable, Any] = {}

    @cached_property
    def history(self) -> History:
        return self._history() if callable(self._history) else self._history

    @cached_property
    def pairs(self) -> list[Pair]:
        """Client invocations with their completions, in order of invocation."""
        return self.history.pairs()

    @cached_property
    def table(self) -> OperationTable:
        """The same operations as `pairs`, for queries."""
        return OperationTable.of(self.pairs)

    @cached_property
    def outline(self) -> History:
        """A part of the history that includes the nemesis, the first line and the last line."""
        return self.history

    @cached_property
    def by_index(self) -> Mapping[int, Pair]:
        """Each invocation with its completion, by the index of the invocation."""
        return {p.invoke.index: p for p in self.pairs}

    @cached_property
    def events(self) -> Events:
        from harness.history.events import read as read_events
        from harness.history.migrations.derived_events import upgrade_decoded_events

        events = read_events(self.outline.nemesis_pairs())
        events = refute_pauses(events, facts_in(self.record), lambda: self.table)
        return upgrade_decoded_events(events, self.record)

    @cached_property
    def faults(self) -> Sequence[FaultSpan]:
        """The timeline of faults. A run's events take precedence over `imported_faults`."""
        return list(fault_spans(self.events, facts_in(self.record))) or self.imported_faults

    @property
    def is_traffic(self) -> bool:
        """Whether the history is the recorded traffic of an application or a driver."""
        return self.record is not None and self.record.spec.is_recorded

    @property
    def naming(self) -> Naming:
        """How messages about this history name its keys and clients; see `use_naming`."""
        if self.record is None:
            return Naming.VERBATIM
        return Naming.TRAFFIC if self.is_traffic else Naming.WORKLOAD

    def add_event(self, invoke: Op, done: Op) -> None:
        """Append the two operations of an event. Data derived from client operations is kept."""
        from harness.history.events import read as read_events

        self.history.extend((invoke, done))
        self.outline = self.history
        self.events.extend(read_events([Pair(invoke, done)]))
        self.__dict__.pop("faults", None)
        self._derived.clear()

    def derived[T](self, derive: Callable[[Recorded], T]) -> T:
        """Return `derive(self)`, which is computed once until an event is added.

        The parts of `harness.account` are shared this way, without an import from this layer.
        """
        if derive not in self._derived:
            self._derived[derive] = derive(self)
        result: T = self._derived[derive]
        return result

    # --- points in time

    @cached_property
    def final_index(self) -> int | None:
        """The index at which the final operations begin, or None."""
        from harness.history.events import FinalBegan

        return next((event.index for event in self.events.of(FinalBegan)), None)

    @cached_property
    def healed_at(self) -> int | None:
        """The time at which all faults were healed, in nanoseconds, or None."""
        from harness.history.events import Healed

        healed = self.events.of(Healed)
        return healed[-1].time if healed else None

    @property
    def planned_end(self) -> int:
        """The end of the planned duration, which shares of time and rates cover, in ns.

        This is the time limit plus any overtime, unless the run ended earlier. Clients may continue
        beyond it, and beyond `healed_at`, to observe the end of an outage. Recorded programs decide
        their own duration.
        """
        end = self.ended_at if self.healed_at is None else self.healed_at
        if self.record is None or self.is_traffic:
            return end
        return min(end, round((self.record.extended_to_s or self.record.spec.time_limit_s) * 1e9))

    @cached_property
    def clients_stopped_at(self) -> int:
        """When the faults were healed and the last operation before the final reads had ended."""
        if self.healed_at is None:
            return self.ended_at
        late = self.table.between("ended", self.healed_at).completed()
        if self.final_index is not None:
            late = late.between("call", high=self.final_index)
        return late.latest("ended", self.healed_at)

    @property
    def healing_clause(self) -> str:
        """What happened at `healed_at`, as a clause to follow "after"."""
        return "the faults were healed" if self.events.faults() else "the workload ended"

    @property
    def began_at(self) -> int:
        return self.outline[0].time if self.outline else 0

    @property
    def ended_at(self) -> int:
        return self.outline[-1].time if self.outline else 0

    # --- subsets of the operations

    @cached_property
    def primary_pairs(self) -> list[Pair]:
        """The operations that count as served by the primary; see `on_primary`."""
        return [p for p in self.pairs if self.on_primary(p)]

    @cached_property
    def primary_table(self) -> OperationTable:
        """The same operations as `primary_pairs`, for queries."""
        return self.table.where(self.on_primary)

    def on_primary(self, pair: Pair) -> bool:
        """Return whether an operation counts as served by the primary.

        It must have been routed to the primary. Unless the target guarantees that replicas refuse
        such operations, the node that replied must also not have reported the role `replica`.
        """
        if pair.invoke.node is not None:
            return False
        return self.fenced or pair.done is None or pair.done.role != "replica"

    @cached_property
    def at_the_only_primary(self) -> list[Pair]:
        """The operations routed to the primary, plus those sent to that node by name.

        The latter are included only if no other node ever replied as a primary, because an old
        primary may return stale data after a failover.
        """
        served_by_primary = [
            p
            for p in self.pairs
            if self.on_primary(p) or (p.done is not None and p.done.role == "primary")
        ]
        nodes = {
            p.done.node for p in served_by_primary if p.done is not None and p.done.node is not None
        }
        return served_by_primary if len(nodes) == 1 else self.primary_pairs

    @cached_property
    def final_values(self) -> dict[Hashable, Any] | None:
        """The value of each key in its last successful final read at the primary; None if no such
        read exists."""
        start = self.final_index
        if start is None:
            return None
        values: dict[Hashable, Any] = {}
        for p in self.primary_pairs:
            if p.invoke.index >= start and p.invoke.f == "read" and p.type == "ok":
                assert p.done is not None
                values[key_of(p.done)] = payload_of(p.done)
        return values or None

    @cached_property
    def node_reads(self) -> list[Read]:
        """The successful list reads that were addressed to a specific node, in order of
        completion."""
        return _successful_list_reads(self.pairs, to_specific_node=True)

    @cached_property
    def primary_reads(self) -> list[Read]:
        """The successful list reads that were routed to the primary, in order of completion."""
        return _successful_list_reads(self.pairs, to_specific_node=False)

    def columns(
        self,
        *,
        independent: bool = False,
        primary: bool = False,
        observe_differed: bool = False,
    ) -> Columns:
        """Return the operations that did not fail, as parallel arrays. The result is cached.

        See `columns_of` for the other arguments, and for when ValueError is raised.

        Args:
            primary: Include only the operations that count as served by the primary.
        """
        cache_key = independent, primary, observe_differed
        if cache_key not in self._columns:
            self._columns[cache_key] = self._build_columns(*cache_key)
        return self._columns[cache_key]

    def _build_columns(self, independent: bool, primary: bool, observe_differed: bool) -> Columns:
        pairs = self.primary_pairs if primary else self.pairs
        return columns_of(pairs, independent=independent, observe_differed=observe_differed)


def _successful_list_reads(pairs: Sequence[Pair], *, to_specific_node: bool) -> list[Read]:
    found = []
    for p in pairs:
        invoke, done = p.invoke, p.done
        if invoke.f != "read" or (invoke.node is not None) != to_specific_node:
            continue
        if done is None or done.type != "ok":
            continue
        assert done.node is not None
        key, value = done.value
        found.append(
            Read(
                key,
                done.node,
                tuple(value),
                invoke.index,
                done.index,
                invoke.time,
                done.time,
                invoke.process,
                done.role,
                done.server,
            )
        )
    return sorted(found, key=lambda r: r.ret)

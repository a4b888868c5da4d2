"""Builds a history from the parsed operations of a file, independently of the file's syntax.

It pairs completions with invocations, drops uninformative reads, expands queue drains and
normalizes timestamps. Errors include the line number.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from harness.errors import HistoryError
from harness.formats.completions import (
    WRITE_OPERATIONS,
    fill_from_completion,
    match_completion,
    with_invoked_writes,
)
from harness.formats.layout import (
    NO_OPTIONS,
    AlternativeMapping,
    Assumption,
    FieldOptions,
    Layout,
    ParsedHistory,
    assuming,
)
from harness.formats.scalars import SECOND_EXPONENT, Time, round_time
from harness.history import NEMESIS, History, Op
from harness.history.operations import OpType
from harness.history.values.strict_bool import with_strict_bools
from harness.models.signatures import CONVENTIONAL, Signatures, signature_of
from harness.wording.sentences import format_count

SORTED_BY_TIME_NOTE: Final = (
    "the timestamps contradict the line order, so events are sorted by time"
)
LOCK_OPERATIONS: Final = tuple(f for f, each in CONVENTIONAL.items() if each.kind == "lock")
_TYPES: Final = ("invoke", "ok", "fail", "info")
_REMOVAL_BY_INSERTION = {"push": "pop", "insert": "remove-min"}
_WARNINGS_MAX: Final = 3  # Further warnings are only counted.
_MAY_HAVE_BOOLS: Final = frozenset((bool, list, dict))
Line = int | str  # a line number, or `file:line` where several files are merged


class HistoryBuilder:
    """Collects operations and builds a history.

    Each operation's index is its position. Timestamps are kept if they never decrease; otherwise
    positions serve as times.

    Args:
        nil_is_a_value: Whether to keep reads of nil. Otherwise they are dropped, as in Knossos.
        keyed: Whether values are [key, value] pairs.
        invoked: Whether the file has invocations. Otherwise each operation starts when it ends, and
            there is no real-time order between processes.
        has_time_unit: Whether the times are in nanoseconds. Otherwise a fraction implies seconds.
        options: The user's options, whose assumptions resolve doubts.
    """

    def __init__(
        self,
        path: Path,
        *,
        nil_is_a_value: bool = True,
        keyed: bool = False,
        invoked: bool = True,
        has_time_unit: bool = False,
        options: FieldOptions = NO_OPTIONS,
    ) -> None:
        self.options = options
        self.fraction_exponent = 0 if has_time_unit else SECOND_EXPONENT
        self._path = path
        self._nil_is_a_value = nil_is_a_value
        self._keyed = keyed
        self._has_invocations = invoked
        self._ops: list[Op | None] = []
        self._in_flight: dict[int | str, tuple[Line, int]] = {}  # process: (line, position)
        # A queue's `drain` operation is replaced with one dequeue per element. These are the
        # invocations of the dequeues, by the drain's position in the history.
        self._drained: dict[int, list[Op]] = {}
        self._drain_steps: list[Op] = []  # all invocations and completions that replace drains
        self._fractional_times: dict[int, Time | float] = {}  # by position
        self._warnings: list[str] = []
        self.omitted_warnings = 0  # further warnings, which the caller has only counted
        self._notes: list[str] = []
        self.nil_reads = 0
        self.has_concurrent_ties = self.has_one_time = False  # see `Layout`
        self._unproven: str | None = None
        self._alternatives: dict[FieldOptions, AlternativeMapping] = {}
        self._final_reads: dict[int, Op] = {}  # the invocations of final reads, by `id`
        # The line of each pending or indeterminate write that has no value, by position.
        self._writes_without_value: dict[int, Line] = {}

    def add(
        self,
        line: Line,
        kind: OpType,
        process: int | str,
        f: str | None,
        value: Any,
        time: Time | float = 0,
        error: str | None = None,
        *,
        final: bool = False,
    ) -> None:
        """Append an event. Raises `HistoryError` if invocations and completions do not pair up.

        Args:
            f: The operation's name. If None, a completion uses its invocation's name, and an
                invocation is a `txn`.
            final: Whether the file marks the operation as a final read.
        """
        if self._keyed and f == "cas" and type(value) is list and len(value) == 3:
            value = [value[0], value[1:]]  # from [key, old, new] to [key, [old, new]]
        if kind == "invoke" or not self._has_invocations:
            if process in self._in_flight:
                raise HistoryError(
                    f"{self.location(line)}: process {process} invokes {f or 'txn'} while its "
                    f"operation from line {self._in_flight[process][0]} is still in flight"
                )
            self._in_flight[process] = line, len(self._ops)
            # Case is ignored, because a synonym such as SET is renamed only afterwards.
            if (f or "").lower() in WRITE_OPERATIONS and self._without_key(value) is None:
                self._writes_without_value[len(self._ops)] = line
            invocation = self._append("invoke", process, f or "txn", value, time, None)
            if final:
                self._final_reads[id(invocation)] = invocation
            if kind == "invoke":
                return
        if process not in self._in_flight:
            raise HistoryError(
                f"{self.location(line)}: process {process} completes {f or 'txn'}, "
                "which it never invoked"
            )
        invoked_line, at = self._in_flight.pop(process)
        invoke_op = self._ops[at]
        assert invoke_op is not None
        if f is not None and f != invoke_op.f:
            raise HistoryError(
                f"{self.location(line)}: process {process} completes {f}, "
                f"but at line {invoked_line} it invoked {invoke_op.f}"
            )
        if invoke_op.f == "drain":
            self._expand_drain(line, kind, at, value, time)
            return
        if kind == "ok":
            value = self._completion_value(line, invoke_op, value)
            is_nil = invoke_op.f == "read" and self._without_key(value) is None
            is_final = final or id(invoke_op) in self._final_reads
            # Keep a final read of nil: dropping it would hide total data loss.
            if is_nil and not self._nil_is_a_value and not is_final:
                self._ops[at] = None
                self.nil_reads += 1
                return
        elif kind == "info" and invoke_op.f != "read":
            # Checkers use the invocation of an indeterminate operation. If the client chose the
            # value only after invoking, only the completion contains the value.
            invoke_op.value = fill_from_completion(invoke_op.value, value)
        if kind != "info" or self._without_key(invoke_op.value) is not None:
            self._writes_without_value.pop(at, None)
        if final:
            self._final_reads[id(invoke_op)] = invoke_op
        self._append(kind, process, invoke_op.f, value, time, error)

    def note(self, text: str) -> None:
        """Add a note that tells the user how the file was interpreted."""
        self._notes.append(f"{self._path}: {text}")

    def warn(self, line: Line, why: str) -> None:
        """Record a warning about a line."""
        self._warnings.append(f"{self.location(line)}: {why}")

    def add_warnings(self, warnings: Iterable[str]) -> None:
        """Record the warnings of another builder, which already name their lines."""
        self._warnings += warnings

    def add_doubt(
        self, line: Line, why: str, options: FieldOptions, *, is_likely: bool = False
    ) -> None:
        """Record another reading of the file; see `AlternativeMapping`. The first line is named."""
        if options not in self._alternatives:
            reason = f"{self.location(line)}: {why}"
            self._alternatives[options] = AlternativeMapping(options, reason, is_likely)

    def mark_unproven(self, line: Line, why: str) -> None:
        """Record why a violation in this history could be a false positive."""
        self._unproven = self._unproven or f"{self.location(line)}: {why}"

    def history(self) -> tuple[History, list[str]]:
        """Return the history of the operations that were added, and warnings."""
        history, layout = self.build()
        return history, layout.warnings

    def build(self) -> ParsedHistory:
        """Return the history, with notes and warnings about how the file was interpreted."""
        if self._fractional_times:
            self._to_nanoseconds()
        if self._drain_steps:
            self._name_drain_steps()
        ops = self._ops
        if self._drained:
            ops = []
            for at, op in enumerate(self._ops):
                ops += [*self._drained.get(at, ()), op]
        last, ordered = 0, True
        for op in ops:
            if op is not None:
                ordered = ordered and op.time >= last
                last = op.time
        warnings = self._warnings[:_WARNINGS_MAX]
        if more := len(self._warnings) - len(warnings) + self.omitted_warnings:
            warnings.append(f"{self._path}: {format_count(more, 'more warning')} like these")
        history = index_operations(ops, ordered and last > 0)
        layout = Layout(
            warnings=warnings,
            unproven=self._unproven,
            notes=[*dict.fromkeys(self._notes), *nil_reads_note(self._path, self.nil_reads)],
            alternatives=[*self._alternatives.values()],
            nil_reads=self.nil_reads,
            final_reads=frozenset(op.index for op in self._final_reads.values()),
            has_concurrent_ties=self.has_concurrent_ties,
            has_one_time=self.has_one_time,
        )
        for line in list(self._writes_without_value.values())[:1]:
            layout.unproven = (
                f"{self.location(line)}: a write with unknown outcome has no value, so it could "
                "explain any read"
            )
        return ParsedHistory(history, layout)

    def location(self, line: Line) -> str:
        return line if isinstance(line, str) else f"{self._path}:{line}"

    def _without_key(self, value: Any) -> Any:
        return value[1] if self._keyed and type(value) is list and len(value) == 2 else value

    def _append(
        self,
        kind: OpType,
        process: int | str,
        f: str,
        value: Any,
        time: Time | float,
        error: str | None,
    ) -> Op:
        if type(time) is not int:
            self._fractional_times[len(self._ops)] = time
            time = 0
        op = Op(0, time, kind, process, f, value, error)
        self._ops.append(op)
        return op

    def _completion_value(self, line: Line, invocation: Op, value: Any) -> Any:
        found = match_completion(invocation.f, invocation.value, value, keyed=self._keyed)
        if found.wrong is not None:
            raise HistoryError(
                f"{self.location(line)}: the completion of process {invocation.process} "
                f"does not match its invocation: it has {found.wrong}"
            )
        if found.differs is None or self.options.assumes(Assumption.COMPLETED_VALUE):
            return found.value
        if self.options.assumes(Assumption.INVOKED_VALUE):
            return with_invoked_writes(invocation.value, found.value, keyed=self._keyed)
        self.add_doubt(
            line,
            f"{invocation.f} completed with {found.differs}; pass --assume invoked-value or "
            "--assume completed-value to state which value was written",
            assuming(Assumption.INVOKED_VALUE),
        )
        return found.value

    def _expand_drain(
        self, line: Line, kind: OpType, at: int, value: Any, time: Time | float
    ) -> None:
        """Replace a `drain` with one `dequeue` per element, and one that finds the queue empty.

        If other operations overlap the drain, or it may have returned a set, each dequeue gets its
        own process, because the order of the dequeues is unknown.
        """
        drain = self._ops[at]
        assert drain is not None
        self._ops[at] = None
        if kind == "fail":
            return
        key, elements = [], value
        if self._keyed and type(value) is list and len(value) == 2:
            key, elements = value[:1], value[1]
        if kind == "info" or type(elements) is not list:
            raise HistoryError(
                f"{self.location(line)}: a drain operation must return the list of "
                "elements that it "
                "removed; otherwise the remaining contents of the queue are unknown"
            )
        alone = at == len(self._ops) - 1 and not self.options.assumes(Assumption.SETS_ARE_UNORDERED)
        began = self._fractional_times.get(at, drain.time)
        for i, element in enumerate([*elements, None]):
            process = drain.process if alone else f"{drain.process}/{i}"
            invoke_value, ok_value = ([*key, None], [*key, element]) if key else (None, element)
            if alone:
                start = time if i else began
                invoke = self._append("invoke", process, "dequeue", invoke_value, start, None)
            else:
                invoke = Op(0, drain.time, "invoke", process, "dequeue", invoke_value)
                self._drained.setdefault(at, []).append(invoke)
            done = self._append("ok", process, "dequeue", ok_value, time, None)
            self._drain_steps += invoke, done

    def _name_drain_steps(self) -> None:
        """Rename the dequeues of drains, if the history is of a stack or a priority queue."""
        used = {op.f for op in self._ops if op is not None}
        for insertion, removal in _REMOVAL_BY_INSERTION.items():
            if insertion in used and "enqueue" not in used:
                for op in self._drain_steps:
                    op.f = removal

    def _to_nanoseconds(self) -> None:
        """Convert all timestamps to whole nanoseconds. The events are already in order."""
        for at, op in enumerate(self._ops):
            if op is not None:
                op.time = round_time(
                    self._fractional_times.get(at, op.time), self.fraction_exponent
                )


def nil_reads_note(path: Path, count: int) -> list[str]:
    """Return a note that counts the ignored reads of nil; an empty list if there are none."""
    reads = "1 read of nil is" if count == 1 else f"{count} reads of nil are"
    advice = "pass --nil-is-a-value if nil means that the key had no value"
    return [f"{path}: {reads} ignored, as in Knossos; {advice}"] if count else []


def with_lock_owner(
    f: str | None,
    value: Any,
    process: int | str,
    *,
    keyed: bool,
    declared: Signatures = CONVENTIONAL,
) -> Any:
    """Return an operation's value, with the process as owner if a lock operation has none."""
    if f not in LOCK_OPERATIONS or signature_of(declared, f).kind != "lock":
        return value
    if value is None:
        return process
    if keyed and isinstance(value, list) and len(value) == 2 and value[1] is None:
        return [value[0], process]
    return value


def index_operations(ops: list[Op | None], timed: bool, *, dropped: bool = True) -> History:
    """Return a history whose indices are the positions of the operations.

    Args:
        timed: Whether to keep the timestamps. Otherwise positions serve as times.
        dropped: Whether `ops` may contain None entries, which are removed.
    """
    history = History(op for op in ops if op is not None) if dropped else History(ops)  # type: ignore[arg-type]
    if dropped or not timed:
        for index, op in enumerate(history):
            op.index = index
            if not timed:
                op.time = index
    return history


def parse_op_type(word: Any) -> OpType | None:
    """Parse `invoke`, `ok`, `fail` or `info`, ignoring case. Return None for anything else."""
    if type(word) is str and word not in _TYPES:
        word = word.strip().lstrip(":").lower()
    return word if word in _TYPES else None


def parse_process(value: Any) -> int | str | None:
    """Parse a process id: a number (also written as 3.0 or "3") or a name.

    Returns `NEMESIS` for a missing id, and None for an invalid id.
    """
    kind = type(value)
    if kind is int:
        return int(value)
    if kind is float and value.is_integer():
        return int(value)
    if value is None:
        return NEMESIS
    if kind is not str:
        return None
    name = str(value).strip().removeprefix(":")
    return int(name) if name.isdecimal() and len(name) < 19 else name


def distinguish_booleans(history: History) -> None:
    """Replace the booleans in client operations with values that do not equal 1 and 0."""
    for op in history:
        if type(op.value) in _MAY_HAVE_BOOLS and op.process != NEMESIS:
            op.value = with_strict_bools(op.value)

import asyncio
import random
from collections.abc import Buffer, Callable, Hashable, Sequence
from contextvars import Context, ContextVar
from typing import Any, overload

from harness.checkers.isolation.analysis import Transaction
from harness.history.operations import Pair
from harness.simulation.link import Delays

# Each Buffer is a column with one element per operation: int64 for `call` and `ret`, otherwise
# int32. The column `letter` holds the id of each row's distinct operation; rows that differ only in
# time and key share an id. If `letter` is passed, `requires` and `installs` have one element per
# distinct operation.
#
# The result for a key is the tuple (valid, how, order, configurations, bytes, stuck), where `valid`
# is 1, 0, or -1 for undecided; see `Verdict` in history.hpp.

def check(
    call: Buffer,
    ret: Buffer,
    key: Buffer | None,
    letter: Buffer | None,
    requires: Buffer,
    installs: Buffer,
    states: int,
    recurs: bool,
    step: Callable[[int, int], int] | None,
    reaches: Callable[[int, int], bool] | None,
    texts: tuple[list[str], list[str]] | None,
    configurations: int,
    bytes: int,
    over: Callable[[], str | None] | None,
    zones: bool,
    orders: bool,
    threads: int,
) -> tuple[int, list[tuple[int, str, list[int], int, int, int]]]: ...

class Few:
    """Checks the linearizability of subsets of one key's operations, to minimize a counterexample.

    The columns are the same as for `check`.
    """

    def __init__(
        self,
        call: Buffer,
        ret: Buffer,
        letter: Buffer,
        requires: Buffer,
        installs: Buffer,
        states: int,
        recurs: bool,
        step: Callable[[int, int], int] | None,
        reaches: Callable[[int, int], bool] | None,
        texts: tuple[list[str], list[str]] | None,
    ) -> None: ...
    def check(self, rows: Buffer, open: Buffer, configurations: int, bytes: int) -> tuple[int, int]:
        """Check the operations in `rows`, and return (valid, configurations searched).

        Operations that are flagged in `open` are treated as if they had never returned.
        """

def edn_lines(text: bytes) -> bytes | None: ...
def commands(data: bytes) -> tuple[list[tuple[bytes, ...]], int]: ...
def containers(
    discipline: int,
    call: Buffer,
    ret: Buffer,
    key: Buffer | None,
    kind: Buffer,
    value: Buffer,
    keys: int,
) -> list[tuple[int, str, list[int], int, int, int]]: ...
def gather(table: Buffer, ids: Buffer) -> bytes:
    """Return `table[id]` for each id. All three are arrays of 32-bit integers."""

def ranks(values: Buffer) -> bytes:
    """Return the 32-bit rank of each of some distinct 64-bit integers."""

def letters(
    f: Buffer, shape: Buffer, a: Buffer, b: Buffer, c: Buffer, ret: Buffer
) -> tuple[bytes, list[int]]: ...
def registers(
    roles: Buffer,
    f: Buffer,
    shape: Buffer,
    a: Buffer,
    b: Buffer,
    c: Buffer,
    ret: Buffer,
    differed: int,
) -> tuple[bytes, bytes] | None: ...
def load(
    host: str,
    port: int,
    clients: int,
    seconds: float,
    read_percent: int,
    value_bytes: int,
    keys: int,
    rate: float,
    seed: int,
) -> tuple[
    float,
    tuple[int, float, float, float],
    tuple[int, float, float, float],
    list[tuple[int, float]],
    int,
    str,
]: ...

class Clock:
    """The monotonic clock and the wall clock of a simulated machine.

    The monotonic clock runs `drift_ppm` parts per million fast, and the wall clock is `offset_ns`
    ahead of it. "True time" is the simulator's undistorted time. All times are in nanoseconds.
    """

    def __init__(self, epoch_ns: int) -> None:
        """Create the clocks, with the wall clock reading `epoch_ns` at true time 0."""
    @property
    def drift_ppm(self) -> int: ...
    @property
    def offset_ns(self) -> int: ...
    def count(self, true: int) -> int:
        """Return the monotonic clock's reading at a true time."""
    def wall(self, true: int) -> int:
        """Return the wall clock's reading at a true time."""
    def true(self, counted: int) -> int:
        """Return the first true time at which the monotonic clock reads `counted` or more."""
    def drift(self, true: int, ppm: int) -> None:
        """Change the drift from a true time on; raises ValueError at -1,000,000 ppm or below."""
    def jump(self, ns: int) -> None:
        """Move the wall clock by `ns`; the monotonic clock is not affected."""

NANOS: int
START_NS: int  # the start time of a simulation
RETRANSMIT_NS: int  # TCP's initial retransmission timeout
SEGMENT_BYTES: int  # TCP's maximum segment size on Ethernet
SEND_BUFFER_BYTES: int  # what a socket accepts during a partition
LOOPBACK_NS: int  # the latency within a host

class TraceText:
    """The buffered trace of a simulated run, with one line for each event."""

    sealed: bool  # if True, `add` ignores further lines
    shows_data: bool  # if True, a segment's line ends with its first bytes

    def __init__(self, write: Callable[[bytes], None]) -> None:
        """Create an empty trace, which passes its text to `write` in chunks."""
    @property
    def count(self) -> int:
        """The number of lines."""
    def add(self, now: int, what: str) -> None: ...
    def flush(self) -> None: ...

class Link:
    """The latency, loss, faults and counters of a link; see harness/simulation/link.py."""

    cut: bool
    is_throttled: bool
    has_backlog: bool
    max_segment_bytes: int
    loss_per_1024: int
    held_total: int
    held_now: int
    dropped: int

    def __init__(
        self, source: str, sink: str, delays: Delays, rng: random.Random, trace: TraceText
    ) -> None: ...
    @property
    def source(self) -> str: ...
    @property
    def sink(self) -> str: ...
    @property
    def extra_ns(self) -> int:
        """The delay that a fault adds to each segment, in nanoseconds."""
    @property
    def bytes_per_s(self) -> int: ...
    @property
    def passed(self) -> int: ...
    @property
    def delayed(self) -> int: ...
    @property
    def lost(self) -> int: ...
    def reshape(self, delay_ns: int, jitter_ns: int, bytes_per_s: int) -> None: ...
    def latency(self) -> int:
        """Sample the latency of a segment, including retransmissions."""

class Endpoint:
    """The data path of one end of a TCP connection; see harness/simulation/transport.py."""

    network: Any
    number: int
    process: Any
    link: Any
    context: Context
    peer: Any
    protocol: Any
    held: list[Any]  # segments held back by a partition
    silent_since: int | None  # when the retransmission timer started
    acks_held: int  # bytes whose acknowledgement is held back by a partition
    high_water: int  # writing pauses above this number of unacknowledged bytes
    undelivered: int  # bytes that have arrived, and wait for a busy or paused process
    is_raw_socket: bool  # whether the process writes to the kernel's buffer
    gone: bool  # whether the kernel has closed this end
    reading: bool
    eof_sent: bool
    paused: bool  # whether writing is paused until the peer acknowledges more

    def __init__(
        self,
        network: object,
        events: Events,
        number: int,
        process: Processor | None,
        link: Link,
        context: Context,
    ) -> None: ...
    def is_closing(self) -> bool: ...
    def write(self, data: Any) -> None: ...
    def send(self, segment: bytes | str, /) -> None:
        """Send a segment once the sender's simulated CPU is free, after earlier segments."""
    def send_from_kernel(self, segment: bytes | str, later: int, /) -> None:
        """Send a segment `later` nanoseconds from now, unless a fault holds it back."""
    def note_discarded(self, size: int, /) -> None:
        """Note that the last `size` bytes that this end's kernel accepted will never be sent."""
    def reopen_window(self) -> None:
        """Reset the congestion window, because acknowledgements arrive again."""
    def is_buffer_full(self) -> bool:
        """Return whether a raw socket has filled its send buffer during a partition."""
    def transmit(self, segment: bytes | str, later: int, /) -> None:
        """Put a segment on the link `later` nanoseconds from now, and schedule its arrival."""
    def receive(self, segment: bytes | str, /) -> None:
        """Handle a segment that has arrived, in the context of the owning process."""
    def acknowledge(self, at: int, size: int, /) -> None:
        """Schedule an acknowledgement of `size` bytes to reach this end, after earlier ones."""
    def wake_when_acknowledged(self) -> None:
        """Wake a writer that flow control has paused, when the last ACK in flight arrives."""
    def unacknowledged(self) -> int:
        """Return the number of written bytes whose acknowledgement has not arrived."""

def create_future(
    callers: tuple[object, ...], plain: Callable[[], Any], hashed: Callable[[], Any], /
) -> Any:
    """Return `plain()` if the calling function has its code in `callers`, else `hashed()`."""

class Callback(asyncio.TimerHandle):
    """A callback with its arguments and its context."""

    def __init__(
        self, call: Callable[..., object], args: tuple[Any, ...], context: Context
    ) -> None: ...

class Processor:
    """The CPU of a simulated process.

    Attributes:
        busy_until: The simulated time at which the CPU can run the next callback.
        runs: False while the process is paused or dead.
    """

    busy_until: int
    runs: bool
    def __init__(self, clock: Clock, lane: str) -> None: ...

class Events:
    """The simulator's event queue.

    A `lane` is the name of the process or disk that an event belongs to. Simultaneous events are
    ordered pseudo-randomly by lane, and by creation within a lane. The process None is the harness.
    """

    def __init__(self, loop: object, process: ContextVar[Any], clock: Clock) -> None:
        """Create an empty queue.

        Args:
            loop: The event loop, which supplies the order of lanes and handles errors.
            process: The context variable that holds the running process.
            clock: The clock of the harness itself.
        """
    @property
    def now(self) -> int:
        """The simulator's true time, which no clock fault affects, in nanoseconds."""
    def time(self) -> float: ...
    def call_soon(
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Callback: ...
    def call_later(
        self,
        delay: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> Callback: ...
    def call_at(
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> Callback: ...
    def at(self, true: int, lane: str, do: Callable[..., object], *args: Any) -> None:
        """Call `do(*args)` at a true time, outside every process: for networks and disks."""
    def deliver_at(
        self, true: int, lane: str, process: Processor | None, callback: Callback
    ) -> None:
        """Deliver a callback to a process at a true time."""
    def deliver(self, process: Processor | None, callback: Callback) -> None:
        """Run a callback of a process when its processor is free."""
    def free_at(self, process: Processor, /) -> int:
        """Return the true time at which the CPU of a process is free."""
    def charge(self, process: Processor, each_ns: int, count: int, /) -> None:
        """Keep the CPU of a process busy for `count` times `each_ns` more."""
    def resume(self, process: Processor) -> None:
        """Deliver the callbacks that became ready while a process was paused."""
    def reset_timers(self, clock: Clock) -> None:
        """Recompute when a clock's timers fire, after its drift has changed."""
    def run(self) -> None:
        """Process events, each with all callbacks that it makes ready, until `stop` is called."""
    def stop(self) -> None: ...
    def end(self) -> None:
        """Discard all events, and ignore later ones."""

class Traffic:
    """The data path of the fault proxy: a thread that forwards the bytes of all connections.

    A flow is all traffic from one process to another. Flows and connections have integer ids.
    """

    def __init__(self, seed: int) -> None: ...
    def flow(self) -> int:
        """Create a flow (one direction of the traffic between two processes), and return its id."""
    def accept(
        self,
        fd: int,
        there: int,
        back: int,
        node: str,
        tcp_fd: int = -1,
        pid: int = 0,
        process: str = "",
    ) -> int:
        """Take ownership of a client's socket, and return the id of the new connection.

        Args:
            fd: The accepted socket.
            there: The flow from the client.
            back: The flow to the client.
            node: The destination if the client is an external application, otherwise "".
            tcp_fd: If `fd` is a TLS relay, a copy of the client's TCP socket, also to be owned.
        """
    def waits(self, connection: int) -> bool:
        """Return whether the client is still connected."""
    def connect(self, connection: int, fd: int) -> None:
        """Take ownership of the socket to the server."""
    def reset(self, connection: int) -> None: ...
    def reset_all(self, there: int) -> int:
        """Reset all connections whose clients send on the flow `there`, and return their count."""
    def silence(self, there: int, silent: bool) -> None:
        """Block or unblock the existing connections whose clients send on the flow `there`."""
    def silence_applications(self, there: int, permanently: bool) -> tuple[int, int]:
        """Block the existing connections of applications that send on the flow `there`.

        Return how many there were, and how many of them still answer keepalive probes.
        """
    def reset_dead(self) -> None:
        """Reset both sockets of all connections that are blocked permanently."""
    def set_commands(self, rows: list[Sequence[object]]) -> None:
        """Replace the command table; see `CommandRow`. Unlisted commands count as writes."""
    def enable_probes(self, request: str, expects_wait: bool = False) -> None:
        """Send a RESP request as the position probe of the recorded connections from now on."""
    def hold_large_requests(self, fd: int) -> None:
        """Hold large recorded requests, and write a byte to the non-blocking `fd` for each."""
    def release_large_requests(self) -> int:
        """Forward the held and all later large requests; return how many there have been."""
    def add_rule(
        self,
        action: str,
        node: str,
        commands: list[str],
        key: str,
        error: str,
        delay_ms: int,
        count: int,
        probability: float,
    ) -> int:
        """Start a `command` fault, and return its id. See `CommandRule` for the arguments."""
    def remove_rule(self, rule: int) -> tuple[int, int]:
        """End a `command` fault. Return how many commands it matched, and how many it acted on."""
    def cut(self, flows: list[int]) -> None:
        """Block exactly these flows, and heal all others."""
    def separate(self, pairs: list[tuple[int, str]]) -> None:
        """Block exactly the connections between these pids of an application and these nodes."""
    def shape(self, flow: int, delay_s: float, jitter_s: float, bytes_per_s: float) -> None: ...
    def close_after(self, flow: int, bytes: int) -> int: ...
    def on_sender_killed(self, flow: int, drops_all: bool) -> None:
        """Drop the held bytes of a flow that exceed a socket's buffer, or all of them."""
    def stats(self, flow: int) -> tuple[int, int, int, int, int]:
        """Return the bytes passed, held in total, delayed, held now, and dropped."""
    def rename(self, rename: Callable[[str, bytes], bytes]) -> None:
        """Set the callback that rewrites server addresses in replies. Call it before `accept`."""
    def end(self) -> None:
        """Stop the thread, and close all connections."""
    def record(self, fd: int, most_bytes: int, most_commands: int) -> None:
        """Record to the open file `fd`, taking ownership of it. Stop at either limit."""
    def record_refused(self, node: str, attempts: int) -> None:
        """Record failed connection attempts to a node."""
    def record_unobserved(self, node: str) -> None:
        """Record that a node begins to refuse connections, and that attempts may go unnoticed."""
    def heard(self) -> tuple[int, int, int]:
        """Return the numbers of recorded connections, commands, and commands that may write."""
    def end_recording(self) -> int:
        """Close the recording. Return an errno, or 0 on success."""

class Transactions:
    """Checks the isolation levels of a history. Transactions are identified by index, from 0."""

    def __init__(
        self,
        all: Sequence[Pair] | Sequence[Transaction],
        grouped: bool,
        timed: bool,
        initial: object,
        freeze: Callable[[Any], Hashable],
    ) -> None: ...
    @property
    def malformed(self) -> list[int]:
        """The transactions that make the history uncheckable.

        If the list is not empty, no other method may be called.
        """
    def counts(self) -> tuple[int, int, int, int]:
        """Return (transactions that took effect, committed ones, sessions, external reads)."""
    def anomalies(self) -> dict[str, list[int]]:
        """Return the transactions of the first occurrence of each non-cyclic anomaly."""
    def serial(self) -> tuple[bool, bool, bool]:
        """Search greedily for a serial execution that respects session order.

        Return (found, respects real time, respects real time per key).
        """
    def nearly(self) -> tuple[bool, bool, bool]:
        """Return the weaker levels that the order found by `serial` proves despite stale reads.

        The result is (strong snapshot isolation, strong session snapshot isolation, causal).
        """
    def suspects(self) -> list[int]:
        """Return a few transactions that contain all anomalies of the order found by `serial`.

        The list is empty if there are too many.
        """
    def cycle(self, kinds: int, snapshots: bool) -> list[int]:
        """Return the transactions on a dependency cycle over edges of `kinds`, or [].

        With `snapshots`, only cycles without two adjacent rw edges count.
        """
    def pair(self, kinds: int, snapshots: bool) -> list[int]:
        """Return two transactions that may form a cycle over edges of `kinds`, or [].

        With `snapshots`, a cycle of two rw edges does not count.
        """
    def execution(
        self, kinds: int, snapshots: bool, work: int, saturate: bool = False
    ) -> tuple[bool | None, list[int], int]:
        """Search for a serializable or, with `snapshots`, a snapshot-isolated execution.

        Return (whether one exists or None if undecided, a counterexample, the number of transaction
        pairs whose order is open). `work` limits the nodes and options that the search visits.
        `saturate` infers the forced write orders at once, instead of after a short direct search.
        """
    def mostly_in_time(
        self, kinds: int, snapshots: bool, work: int
    ) -> tuple[bool | None, list[int]]:
        """Like `execution`, but drop the real-time constraints of transactions that violate them.

        Return (whether an execution exists or None if undecided, a counterexample).
        """
    def found_execution(self) -> tuple[list[int], list[int], list[list[int]]]:
        """Return (order, snapshots, writers) of the latest successful search; see `Execution`."""
    def flow_cycle(self, kinds: int) -> list[int]:
        """Return transactions that form a cycle over `kinds`, whichever writes their reads saw.

        `kinds` has no rw edges. Return [] if a cycle can be avoided.
        """
    def contradiction(self, level: str, brief: bool = False) -> list[int] | None:
        """Return transactions that violate `level`, which is causal consistency or weaker.

        Return [] if the level holds, and None if the search could not decide.
        """
    def replay(
        self,
        level: str,
        kinds: int,
        phantoms: bool,
        order: Sequence[int],
        snapshots: Sequence[int],
        writers: Sequence[Sequence[int]],
    ) -> bool:
        """Return whether an execution satisfies `level`, by code that no search shares."""
    def with_readers(self, wanted: list[int]) -> list[int]:
        """Return `wanted`, plus the longest reader of each list that two of them access.

        That reader reveals the order of their appends.
        """
    @property
    def is_open(self) -> bool:
        """Whether any read may have seen one of several versions."""
    def items(self) -> Transactions | None:
        """Return this history with each range query reduced to the rows that it returned.

        Return None if no range query was recorded.
        """
    def sources(self, wanted: list[int]) -> list[int]:
        """Return the other transactions whose writes the `wanted` transactions read."""
    def excerpt(self, wanted: list[int]) -> Transactions:
        """Return a history of the `wanted` transactions and the writes that they read."""

class Unusual(ValueError):
    """The history uses syntax or features that only the Python readers support."""

# --- columns: buffers of 64-bit integers. `rows` is a column of indices into `column`.

def row_numbers(count: int) -> memoryview: ...
def take(column: Buffer, rows: Buffer) -> memoryview: ...
def subtract(column: Buffer, other: Buffer) -> memoryview: ...
def running_max(column: Buffer) -> memoryview: ...
def running_max_in_groups(column: Buffer, groups: Buffer, count: int) -> memoryview:
    """Like `running_max`, but separately for each group. Groups are numbered below `count`."""

def sort(column: Buffer) -> memoryview: ...
def sort_rows(column: Buffer, rows: memoryview) -> memoryview:
    """Return the rows in the order of their items. The sort is stable."""

def rows_between(column: Buffer, rows: Buffer, low: int, high: int) -> memoryview:
    """Return the rows whose items are at least `low` and at most `high`."""

def first_rows(column: Buffer, rows: Buffer) -> memoryview:
    """Return the first row with each id. Ids are below twice the length of the column."""

def split_rows(column: Buffer, rows: Buffer, groups: Buffer, count: int) -> list[memoryview]:
    """Split the rows into `count` groups. A row belongs to the group `groups[column[row]]`."""

class RunText:
    """The scanned history of a run. It has a row for each client operation."""

    def __init__(self, data: Buffer, mapped: bool) -> None:
        """Scan `data`, or raise `Unusual` unless it is complete and as the harness writes it."""
    @property
    def table(self) -> dict[str, memoryview]:
        """The columns of `harness.history.table`, by name."""
    @property
    def nemesis(self) -> list[bytes]:
        """The lines of the nemesis."""
    def lines(self, row: int) -> tuple[bytes, ...]:
        """Return the line of the invocation, and that of the completion if there is one."""
    def columns(self, rows: Buffer, keyed: bool) -> dict[str, Any]:
        """Like `Text.columns`, for some rows."""
    def plain_values(self, rows: Buffer, max_bytes: int) -> bytes | None:
        """Return the values without keys as JSON lines, if all are short, keyed and numeric."""

class MalformedOperation(ValueError):
    """An operation does not fit a log. The arguments are its invocation index and the reason."""

def check_logs(rows: list[tuple[int, int, bytes]], options: object) -> bytes:
    """Return a `checkers.log.report.Report` as JSON, or raise `MalformedOperation`.

    Args:
        rows: For each operation, the indices of its invocation and its completion (or -1), and
            [process, f, type, invocation's value, completion's value] as JSON.
        options: A `checkers.log.checker.Options`.
    """

class Records:
    """A file whose records are operations or events; see `harness.formats.record_shapes`.

    The methods raise `Unusual` if the file needs the Python reader.
    """

    def __init__(
        self,
        data: Buffer,
        mapped: bool,
        parse_minute: Callable[[bytes, bytes], int],
        duration_places: int,
    ) -> None: ...
    @property
    def names(self) -> list[str]:
        """The fields of the rows that have been read, by number."""
    @property
    def list_end(self) -> int:
        """The offset after a JSON array of records, once all rows have been read."""
    def text(self, begin: int, size: int) -> bytes: ...
    def translate_edn(self, fallback: Callable[[bytes], tuple[str, int] | None]) -> None:
        """Replace the text with its translation to JSON Lines, which keeps the line numbers."""
    def set_syntax(self, syntax: object) -> None: ...
    def head(self, count: int) -> list[tuple[int, bytes]]:
        """Return the line and the text of each of the first rows."""
    def classify(
        self,
        uses: Sequence[int],
        words: Sequence[str],
        stems: Sequence[str],
        is_plain: Callable[[bytes, bool], bool],
        max_shapes: int,
    ) -> tuple[list[tuple[int, list[int]]], list[int], list[tuple[int, bytes]]]:
        """Group the rows by shape.

        Returns (first line, variable fields) for each shape, the number of rows of each shape, and
        the rows that Python must read.
        """
    def translate(
        self,
        by_shape: Sequence[object],
        derive: Callable[[Sequence[tuple[int, bytes, int]], dict[int, int], bool], object],
    ) -> Translation:
        """Join the classified rows into operations, and fill in their templates.

        Args:
            by_shape: A `RowTemplate` for each shape, or None to omit its rows.
            derive: Returns a `Template`. It takes (line, text, shape) of each row of an operation,
                the `Relation` of the fields that do not differ, and whether the operation is the
                first of its kind.
        """

class Translation:
    """The operations of a file of records. The properties are set by `arrange`."""

    def time_conflict(self) -> tuple[int | None, int | None, bool] | None:
        """Return the fields of a `TimeConflict`, or None if the events are in time order."""
    def arrange(self, order: int, is_relative: bool, fraction_exponent: int) -> None:
        """Put the events in an `EventOrder`.

        Args:
            is_relative: Whether times count from the start of the first operation.
            fraction_exponent: If some time has a fraction, all are multiplied by this power of ten.
        """
    @property
    def final_reads(self) -> list[int]:
        """The positions of the invocations of final reads."""
    @property
    def nil_reads(self) -> int: ...
    @property
    def has_lanes(self) -> bool:
        """Whether an operation was moved to a new process."""
    @property
    def overlap_count(self) -> int:
        """The number of operations that overlap another of their process."""
    @property
    def warnings(self) -> list[tuple[int, int, bytes | None]]:
        """(line, template, process as JSON) of the first overlaps and other warnings, in order.

        The process is None if the warnings are those of the template.
        """
    def json_lines(self) -> bytes:
        """Return the events in Jepsen's layout."""

class Text:
    """A scanned history file. Operations are numbered from 0, in invocation order."""

    @overload
    def __init__(self, translation: Translation) -> None:
        """Take the arranged operations of a file of records."""
    @overload
    def __init__(self, data: Buffer, mapped: bool, rules: object) -> None:
        """Scan events in Jepsen's layout, or raise `Unusual`.

        Args:
            data: The contents of the file.
            mapped: Whether `data` is memory-mapped, so that its pages can be released.
            rules: A `harness.formats.lazy_history.ScanRules`.
        """
    def __len__(self) -> int: ...
    @property
    def names(self) -> list[str]:
        """The function names (`f`) that occur."""
    @property
    def fields(self) -> list[str]:
        """The names of the fields that the events of clients have."""
    @property
    def nil_reads(self) -> int:
        """The number of reads that returned nil and were dropped."""
    @property
    def is_sorted(self) -> bool:
        """Whether the times contradicted the line order, so that the events were sorted."""
    @property
    def is_timed(self) -> bool: ...
    @property
    def is_keyed(self) -> bool:
        """Whether every value has the shape of a [key, value] pair."""
    @property
    def successes(self) -> int:
        """The number of operations that completed with `ok`."""
    def first_of_processes(self, count: int) -> list[int]:
        """Return the number of each process's first operation, among the first `count`."""
    def has_strings(self, count: int) -> bool:
        """Return whether the value of one of the first `count` operations contains a string."""
    def has_transactions(self, grouped: bool) -> bool: ...
    def operation(self, number: int) -> tuple[int, int, bytes, bytes | None]:
        """Return (call position, return position, invocation JSON, completion JSON or None)."""
    def at(self, call: int) -> int:
        """Return the number of the operation that was invoked at a position, or -1."""
    def transactions(self, grouped: bool, timed: bool, initial: str) -> Transactions:
        """Return the history as transactions. Raise `Unusual` for unsupported values."""
    def check_logs(self, options: object) -> bytes:
        """Apply the function `check_logs` to these operations."""
    def columns(self, keyed: bool, primary: bool) -> dict[str, Any]:
        """Return the history's columns as arrays, by name. Raise `Unusual` for unusual values.

        The entries `keys` and `values` decode the ids in the columns. Each is a JSON array.
        """

class Sessions:
    """A scanned history file in the text format of the isolation checker Plume."""

    def __init__(self, data: Buffer) -> None:
        """Scan `data`. Raise `Unusual` if it needs the Python reader."""
    def __len__(self) -> int: ...
    @property
    def has_zero_writes(self) -> bool:
        """Whether some transaction writes the value 0."""
    def lines(self, number: int) -> tuple[int, bytes]:
        """Return the session id and the source lines of a transaction."""
    def transactions(self) -> Transactions: ...

class Front:
    """The native fast path for a node's client sockets; see resp/fast_path.hpp."""

    def __init__(
        self, values: dict[bytes, Any], expiring: dict[bytes, Any], dirty: dict[bytes, int], /
    ) -> None: ...
    def fileno(self) -> int: ...
    def add(self, fd: int, owner: object, /) -> None: ...
    def remove(self, fd: int, /) -> None: ...
    def read(self, fd: int, wanted: bool, /) -> None: ...
    def rest(self, fd: int, protocol: int, /) -> None: ...
    def write(self, fd: int, data: bytes, /) -> int: ...
    def unsent(self, fd: int, /) -> int: ...
    def last_get_ns(self, fd: int, /) -> int: ...
    def hold(self, fd: int, reply: bytes, position: int, /) -> None: ...
    def release(self, position: int, /) -> None: ...
    def recall(self, fd: int, /) -> tuple[bytes, int] | None: ...
    def held(self) -> int: ...
    def held_bytes(self, fd: int, /) -> int: ...
    def poll(self, may_answer: Callable[[], bool], /) -> list[tuple[Any, Any]]: ...
    def merge_leading_sets(
        self, events: list[tuple[Any, Any]], /
    ) -> tuple[list[Any], list[tuple[bytes, ...]], tuple[bytes, ...]]: ...
    def counts(self) -> tuple[int, int, int, int, int]: ...

import asyncio
import random
from collections.abc import Callable, Hashable, Sequence
from contextvars import Context, ContextVar
from typing import Any

from typing_extensions import Buffer

from harness.checkers.isolation.observed import Transaction
from harness.history.operations import Pair
from harness.simulation.link import Delays

# Buffers are columns with one element an operation, int64 for `call` and `ret`, else int32; where
# letters are given, `requires` and `installs` have one element a letter. An outcome of a key is
# (valid: 1, 0 or -1, how, order, configurations, bytes, stuck), see Verdict in history.hpp.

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
    """The operations of one key, of which subsets are decided. The columns are those of `check`."""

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
        """Decide some rows, of which some have no return: (valid, configurations)."""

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
    """A machine's clocks: a monotonic one, which runs `drift_ppm` parts per million fast, and a
    wall clock that is `offset_ns` ahead of it. All times are in nanoseconds."""

    def __init__(self, epoch_ns: int) -> None:
        """`epoch_ns`: the wall clock's reading at true time 0."""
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
START_NS: int  # when a world begins
RETRANSMIT_NS: int  # the first time-out of TCP
LOOPBACK_NS: int  # the latency within a host

class TraceText:
    """The text of a trace, with a line for each event."""

    sealed: bool  # whether later lines are ignored

    def __init__(self, write: Callable[[bytes], None]) -> None:
        """`write`: is given the text in pieces."""
    @property
    def count(self) -> int:
        """The number of lines."""
    def add(self, now: int, what: str) -> None: ...
    def flush(self) -> None: ...

class Link:
    """The latency, loss, faults and counters of a link; see harness/simulation/link.py."""

    cut: bool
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
        """The additional delay."""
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
        """Draw the latency of a segment, retransmissions of lost ones included."""
    def send(
        self,
        now: int,
        connection: int,
        kind: str,
        size: int,
        checksum: int,
        earliest: int,
        later: int,
    ) -> int:
        """Send a segment `later` nanoseconds after `now`, with a line in the trace; return when it
        arrives, not before `earliest`."""

class Callback(asyncio.TimerHandle):
    """A callback with its arguments and its context."""

    def __init__(
        self, call: Callable[..., object], args: tuple[Any, ...], context: Context
    ) -> None: ...

class Processor:
    """The processor of a simulated process: it is busy until `busy_until`, and executes nothing
    unless it `runs`."""

    busy_until: int
    runs: bool
    def __init__(self, clock: Clock, lane: str) -> None: ...

class Events:
    """The events of a simulated world, in order of time, and the callbacks that they make ready.

    A `lane` is the name of the process or disk that an event belongs to: the order of events at the
    same time is drawn for their lanes, and is that of their creation within one. A process is None
    for the harness.
    """

    def __init__(self, loop: object, process: ContextVar[Any], clock: Clock) -> None:
        """`loop`: the event loop, which draws the order of lanes and handles errors. `process`:
        holds the process whose code runs. `clock`: of the harness."""
    @property
    def now(self) -> int:
        """The true time, in nanoseconds."""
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
    def run_at(self, true: int, lane: str, callback: Callback) -> None:
        """Run a callback at a true time, even if its process is busy then."""
    def deliver_at(
        self, true: int, lane: str, process: Processor | None, callback: Callback
    ) -> None:
        """Deliver a callback to a process at a true time."""
    def deliver(self, process: Processor | None, callback: Callback) -> None:
        """Run a callback of a process when its processor is free."""
    def resume(self, process: Processor) -> None:
        """Deliver the callbacks that became ready while a process was paused."""
    def reset_timers(self, clock: Clock) -> None:
        """Recompute when the timers of a clock end, after its drift has changed."""
    def run(self) -> None:
        """Process events, each with all callbacks that it makes ready, until `stop` is called."""
    def stop(self) -> None: ...
    def end(self) -> None:
        """Forget all events, and ignore later ones."""

class Traffic:
    """The connections of all links, in a thread of their own that copies their bytes.

    A flow is the traffic from one process to another; it has a number, as has each connection.
    """

    def __init__(self, seed: int) -> None: ...
    def flow(self) -> int:
        """Create a flow."""
    def accept(self, fd: int, there: int, back: int, node: str) -> int:
        """Take the socket of a client over; return its connection. `there`, `back`: the flows from
        and to the client. `node`: where it leads, if the client is another program,
        which is recorded; else ""."""
    def waits(self, connection: int) -> bool:
        """Return whether the client has not given up."""
    def connect(self, connection: int, fd: int) -> None:
        """Take the socket over that leads to the server."""
    def reset(self, connection: int) -> None: ...
    def reset_all(self, there: int) -> int:
        """Reset all connections whose clients send by a flow; return their number."""
    def silence(self, there: int, silent: bool) -> None:
        """Cut the present connections whose clients send by a flow, and no later ones."""
    def cut(self, flows: list[int]) -> None:
        """Cut exactly these flows."""
    def shape(self, flow: int, delay_s: float, jitter_s: float, bytes_per_s: float) -> None: ...
    def drop(self, flow: int) -> None:
        """Drop the held bytes, and all later ones of the connections that there are."""
    def stats(self, flow: int) -> tuple[int, int, int, int, int]:
        """Return the bytes passed, held in total, delayed, held now, and dropped."""
    def rename(self, rename: Callable[[str, bytes], bytes]) -> None:
        """Have a function put other addresses into the replies of a process that name servers.
        Call it before anything is accepted."""
    def end(self) -> None:
        """End the thread, and close all connections."""
    def record(self, fd: int, most_bytes: int, most_commands: int) -> None:
        """Record to an open file, see `recording.frames`, and close it in the end. Stop
        after so many bytes or commands."""
    def heard(self) -> tuple[int, int, int]:
        """Return how many connections and commands there were, and how many of these may write."""
    def end_recording(self) -> int:
        """Complete the file; return the number of an error, 0 for none."""

class Transactions:
    """The transactions of a history, judged by level. Transactions are numbered from 0 on."""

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
        """Transactions that no history may have; then nothing else may be asked."""
    def counts(self) -> tuple[int, int, int, int]:
        """Return how many took effect, and were committed; their sessions; what they read."""
    def anomalies(self) -> dict[str, list[int]]:
        """Return the transactions that show the first anomaly of each kind that is no cycle."""
    def serial(self) -> tuple[bool, bool, bool]:
        """Return whether an execution of one after the other was found, which respects the order of
        sessions, whether it respects real time, and whether each key does."""
    def nearly(self) -> tuple[bool, bool, bool]:
        """Return whether the execution that `serial` found shows snapshot isolation in which each
        begins after what had ended, the same in each session, and causal consistency, though a few
        reads in it are stale."""
    def suspects(self) -> list[int]:
        """Return a few transactions that all anomalies are among, as that execution shows; none if
        it does not."""
    def cycle(self, kinds: int, snapshots: bool) -> list[int]:
        """Return a cycle of dependencies. `snapshots`: one without adjacent rw edges."""
    def pair(self, kinds: int, snapshots: bool) -> list[int]:
        """Return two transactions that may contradict each other by dependencies of some kinds, or
        none. `snapshots`: by others than two rw edges."""
    def execution(
        self, kinds: int, snapshots: bool, work: int
    ) -> tuple[bool | None, list[int], int]:
        """Return whether there is an execution, None where that is not known; what contradicts it;
        how many pairs of transactions may still have either order. `work`: how many nodes and
        options the search may look at."""
    def mostly_in_time(
        self, kinds: int, snapshots: bool, work: int
    ) -> tuple[bool | None, list[int]]:
        """Return whether there is an execution, None where that is not known, and what contradicts
        it. Transactions that contradict the order of real time need not keep it. `work`: as for
        `execution`."""
    def contradiction(self, level: str) -> list[int] | None:
        """Return what contradicts a level that has axioms; None where that is not decided."""
    def with_readers(self, wanted: list[int]) -> list[int]:
        """Return transactions with those that show the order of lists which several of them use."""
    @property
    def is_open(self) -> bool:
        """Whether reads may have seen any of several versions."""
    def items(self) -> Transactions | None:
        """Return these without what selects did not find; None if there are no selects."""
    def sources(self, wanted: list[int]) -> list[int]:
        """Return the other transactions that wrote what these read."""
    def excerpt(self, wanted: list[int]) -> Transactions:
        """Return these transactions, with the writes of those that they read from."""

class Unusual(ValueError):
    """The text of a history has something that only the readers in Python know."""

class Text:
    """The operations in the text of a history. Operations are numbered from 0 on, in the order of
    their invocations."""

    def __init__(
        self, data: Buffer, own: bool, edn: bool, drops_nil: bool, keyed: bool, mapped: bool
    ) -> None:
        """`own`: the harness wrote it. `edn`: it is in EDN, else in JSON. `drops_nil`: reads that
        returned nil are left out. `keyed`: values are [key, value]. `mapped`: `data` is a file
        in memory, whose pages may be given back. Raises `Unusual`."""
    def __len__(self) -> int: ...
    @property
    def names(self) -> list[str]:
        """The kinds of operations."""
    @property
    def fields(self) -> list[str]:
        """The names of the fields that the events of clients have."""
    @property
    def nil_reads(self) -> int:
        """The number of reads that returned nil and were left out."""
    @property
    def is_sorted(self) -> bool:
        """Whether the times contradicted the line order, so that the events were sorted."""
    @property
    def is_timed(self) -> bool: ...
    @property
    def is_keyed(self) -> bool:
        """Whether all values may be [key, value]."""
    def has_transactions(self, grouped: bool) -> bool: ...
    def operation(self, number: int) -> tuple[int, int, bytes, bytes | None]:
        """Return where an operation was invoked and ended, and these events in JSON."""
    def at(self, call: int) -> int:
        """Return the number of the operation that was invoked at a position, or -1."""
    def transactions(self, grouped: bool, timed: bool, initial: str) -> Transactions:
        """Raises `Unusual`."""
    def columns(self, keyed: bool, primary: bool) -> dict[str, Any]:
        """Return columns as bytes, and `keys` and `values` as (whole numbers, (place, text in JSON)
        of the others). Raises `Unusual`."""

class Sessions:
    """Transactions in the text of a history that has them by session, as Plume writes it."""

    def __init__(self, data: Buffer) -> None:
        """Raises `Unusual`."""
    def __len__(self) -> int: ...
    def lines(self, number: int) -> tuple[int, bytes]:
        """Return the number of the session of a transaction, and its lines."""
    def transactions(self) -> Transactions: ...

class Front:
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
    def counts(self) -> tuple[int, int, int, int, int]: ...

"""Pure generators of operations, and their combinators.

The interpreter chooses a free worker and calls `next(context)`, which returns one of:
- `None`: the generator is exhausted, for every worker.
- `(op, generator)`: an operation to invoke now, and the generator's successor.
- `(Later(time), generator)`: no operation for this worker before that time.
- `(PENDING, generator)`: no operation for this worker until another operation completes.

The interpreter passes each invocation and completion to `update(context, op)`, which also returns
the successor. Generators are immutable and have no clock: the context provides the time, the worker
and the worker's own random stream.

A generator consumes random numbers only to produce an operation. If it has no operation for the
worker, it consumes none or saves its choice for later (`Mix`). A worker's operations therefore
depend on its own stream, not on other workers or on faults. The exception is a shared generator
that ends or alternates (`Phases`, or `AnyOf` over the same workers).

Modelled on jepsen.generator (https://github.com/jepsen-io/jepsen, generator.clj).
"""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Protocol

import msgspec
from msgspec.structs import replace

from harness.history.operations import Op

NANOS: Final = 1_000_000_000


class Pending:
    """The type of `PENDING`."""

    def __repr__(self) -> str:
        return "PENDING"


PENDING: Final = Pending()


class Later(msgspec.Struct, frozen=True):
    """The result of `next` when there is no operation before a given time.

    Attributes:
        time: Nanoseconds since the start of the run.
        everyone: Whether the delay applies to all workers, whatever completes in the meantime.
    """

    time: int
    everyone: bool = False


class Context(msgspec.Struct, frozen=True):
    """The state that a generator may use.

    In `update`, `worker` and `process` are those of the operation.

    Attributes:
        time: Nanoseconds since the start of the run.
        worker: The free worker that the next operation is for.
        process: The worker's current process.
        rng: The worker's random stream.
        free: Bit set of the workers without an operation in flight.
        workers: Bit set of the workers that this generator may use.
        concurrency: The number of clients.
    """

    time: int
    worker: int
    process: int | str
    rng: random.Random
    free: int
    workers: int
    concurrency: int

    def restrict(self, workers: int) -> Context:
        """Return the same context for a generator that may use only these workers."""
        return Context(
            self.time,
            self.worker,
            self.process,
            self.rng,
            self.free & workers,
            self.workers & workers,
            self.concurrency,
        )


NextResult = Op | Later | Pending
Step = tuple[NextResult, "Generator"] | None


class Generator(Protocol):
    """An immutable generator; the module docstring describes its methods."""

    def next(self, ctx: Context, /) -> Step: ...

    def update(self, ctx: Context, op: Op, /) -> Generator: ...


def invocation(
    ctx: Context, f: str, value: Any = None, *, node: str | None = None, how: str | None = None
) -> Op:
    """Return an invocation by the context's worker.

    `node` selects the node to send it to, and `how` names a variant of the operation; see `Op`.
    """
    return Op(-1, ctx.time, "invoke", ctx.process, f, value, None, node, how=how)


class _StatelessGenerator(msgspec.Struct, frozen=True):
    """The base of a generator that ignores updates."""

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self  # type: ignore[return-value]


class Nothing(_StatelessGenerator, frozen=True):
    """A generator that is exhausted from the start."""

    def next(self, ctx: Context, /) -> Step:
        return None


_NOTHING: Final = Nothing()


class Repeat(_StatelessGenerator, frozen=True):
    """Endlessly invokes the operations that `draw(rng)` returns as (f, value) pairs."""

    draw: Callable[[random.Random], tuple[str, Any]]

    def next(self, ctx: Context, /) -> Step:
        return invocation(ctx, *self.draw(ctx.rng)), self


class Once(_StatelessGenerator, frozen=True):
    """A generator that produces a single invocation."""

    f: str
    value: Any = None

    def next(self, ctx: Context, /) -> Step:
        return invocation(ctx, self.f, self.value), _NOTHING


class Phases(msgspec.Struct, frozen=True):
    """Runs generators in sequence. `phases` also waits for completions between them."""

    parts: tuple[Generator, ...]

    def next(self, ctx: Context, /) -> Step:
        for i, part in enumerate(self.parts):
            step = part.next(ctx)
            if step is not None:
                return step[0], Phases((step[1], *self.parts[i + 1 :]))
        return None

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if not self.parts:
            return self
        first = self.parts[0].update(ctx, op)
        return self if first is self.parts[0] else Phases((first, *self.parts[1:]))


class Cycle(msgspec.Struct, frozen=True):
    """Runs the generators that `make()` returns in sequence, `times` times or forever (None)."""

    make: Callable[[], Generator]
    times: int | None = None
    current: Generator | None = None

    def next(self, ctx: Context, /) -> Step:
        current, times = self.current, self.times
        # Two attempts: the current generator and, if that is exhausted, a new one.
        for _ in range(2):
            if current is None:
                if times == 0:
                    return None
                current, times = self.make(), None if times is None else times - 1
            step = current.next(ctx)
            if step is not None:
                return step[0], Cycle(self.make, times, step[1])
            current = None
        return None  # a cycle of empty generators is exhausted

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if self.current is None:
            return self
        current = self.current.update(ctx, op)
        return self if current is self.current else replace(self, current=current)


class Mix(msgspec.Struct, frozen=True):
    """Takes each operation from a uniformly chosen generator, and removes exhausted ones.

    A worker chooses one generator in `parts` per operation, and waits for that generator if it
    returns `Later`. If it returns `PENDING`, for example because it is restricted to other workers,
    the following generators are tried without consuming another random number.
    """

    parts: tuple[Generator, ...]
    chosen: Mapping[int, int] = {}  # worker -> index in `parts` of the generator that it has chosen

    def next(self, ctx: Context, /) -> Step:
        parts, chosen = self.parts, dict(self.chosen)
        if not parts:
            return None
        i = chosen.get(ctx.worker)
        if i is None:
            i = chosen[ctx.worker] = ctx.rng.randrange(len(parts)) if len(parts) > 1 else 0
        untried = len(parts)
        delay: Later | None = None
        while untried:
            untried -= 1
            step = parts[i].next(ctx)
            if step is None:
                parts = parts[:i] + parts[i + 1 :]
                if not parts:
                    return None
                # Removing generator i shifts the indexes that the workers have chosen.
                chosen = {w: (p - (p > i)) % len(parts) for w, p in chosen.items()}
                i %= len(parts)
                continue
            result, changed = step
            parts = (*parts[:i], changed, *parts[i + 1 :])
            if isinstance(result, Op):
                del chosen[ctx.worker]
                return result, Mix(parts, chosen)
            if isinstance(result, Later):
                # The delay applies to this worker only, since other workers may choose other
                # generators.
                delay = result if len(parts) == 1 else Later(result.time)
                break
            i = (i + 1) % len(parts)
        return delay or PENDING, Mix(parts, chosen)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        parts = _update_all(self.parts, ctx, op)
        return self if parts is self.parts else replace(self, parts=parts)


class _GeneratorWrapper(msgspec.Struct, frozen=True):
    """The base of a generator that wraps another one and passes updates to it."""

    inner: Generator

    def update(self, ctx: Context, op: Op, /) -> Generator:
        inner = self.inner.update(ctx, op)
        return self if inner is self.inner else replace(self, inner=inner)  # type: ignore[return-value]


class Limit(_GeneratorWrapper, frozen=True):
    """Ends the inner generator after `count` operations."""

    count: int

    def next(self, ctx: Context, /) -> Step:
        if self.count <= 0 or (step := self.inner.next(ctx)) is None:
            return None
        return step[0], Limit(step[1], self.count - isinstance(step[0], Op))


class TimeLimit(_GeneratorWrapper, frozen=True):
    """Ends the inner generator `nanos` nanoseconds after `next` was first called."""

    nanos: int
    ends: int | None = None

    def next(self, ctx: Context, /) -> Step:
        ends = ctx.time + self.nanos if self.ends is None else self.ends
        if ctx.time >= ends or (step := self.inner.next(ctx)) is None:
            return None
        result = step[0]
        if isinstance(result, Later) and result.time >= ends:
            if result.everyone:
                return None
            result = Later(ends)
        return result, TimeLimit(step[1], self.nanos, ends)


class Stagger(_GeneratorWrapper, frozen=True):
    """Spaces invocations `nanos` nanoseconds apart on average, uniformly in [0, 2 * nanos)."""

    nanos: int
    due: int | None = None

    def next(self, ctx: Context, /) -> Step:
        due = ctx.time if self.due is None else self.due
        if due > ctx.time:
            return Later(due, True), self
        step = self.inner.next(ctx)
        if step is None:
            return None
        if not isinstance(step[0], Op):
            return step[0], Stagger(step[1], self.nanos, due)
        gap = ctx.rng.randrange(2 * self.nanos) if self.nanos else 0
        # Keep to the schedule, but catch up on at most one second after a stall.
        return step[0], Stagger(step[1], self.nanos, max(due, ctx.time - NANOS) + gap)


class Delay(_GeneratorWrapper, frozen=True):
    """Spaces invocations at least `nanos` nanoseconds apart."""

    nanos: int
    due: int = 0

    def next(self, ctx: Context, /) -> Step:
        if self.due > ctx.time:
            return Later(self.due, True), self
        step = self.inner.next(ctx)
        if step is None:
            return None
        due = ctx.time + self.nanos if isinstance(step[0], Op) else self.due
        return step[0], Delay(step[1], self.nanos, due)


class Synchronize(_GeneratorWrapper, frozen=True):
    """Waits until every worker that it may use is free, then acts as the inner generator."""

    started: bool = False

    def next(self, ctx: Context, /) -> Step:
        if not self.started and ctx.free != ctx.workers:
            return PENDING, self
        step = self.inner.next(ctx)
        return step and (step[0], Synchronize(step[1], True))


class UntilOk(_GeneratorWrapper, frozen=True):
    """Runs the inner generator until one of its operations completes with `ok`."""

    # The processes that have an operation from this generator in flight.
    mine: frozenset[int | str] = frozenset()
    done: bool = False

    def next(self, ctx: Context, /) -> Step:
        if self.done or (step := self.inner.next(ctx)) is None:
            return None
        if not isinstance(step[0], Op):
            return step[0], replace(self, inner=step[1])
        return step[0], replace(self, inner=step[1], mine=self.mine | {step[0].process})

    def update(self, ctx: Context, op: Op, /) -> Generator:
        inner = self.inner.update(ctx, op)
        if op.type == "invoke" or op.process not in self.mine:
            return replace(self, inner=inner)
        return replace(
            self, inner=inner, mine=self.mine - {op.process}, done=self.done or op.type == "ok"
        )


class On(msgspec.Struct, frozen=True):
    """Restricts a generator to a bit set of workers."""

    workers: int
    inner: Generator

    def next(self, ctx: Context, /) -> Step:
        if not self.workers >> ctx.worker & 1:
            # Only a worker in the set can find out that the inner generator is exhausted. If the
            # context excludes all of these workers, the generator can never run and counts as
            # exhausted.
            return (PENDING, self) if ctx.workers & self.workers else None
        step = self.inner.next(ctx.restrict(self.workers))
        if step is None:
            return None
        result = step[0]
        # The inner generator's delay must not hold up the workers outside the set.
        if isinstance(result, Later) and result.everyone and ctx.workers & ~self.workers:
            result = Later(result.time)
        return result, On(self.workers, step[1])

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if not self.workers >> ctx.worker & 1:
            return self
        inner = self.inner.update(ctx.restrict(self.workers), op)
        return self if inner is self.inner else On(self.workers, inner)


class AnyOf(msgspec.Struct, frozen=True):
    """Takes each operation from the first of several generators that has one for the worker.

    The generators are tried round-robin, starting after the one that produced the last operation,
    so that none starves. They are usually restricted to different workers.
    """

    parts: tuple[Generator, ...]
    first: int = 0

    def next(self, ctx: Context, /) -> Step:
        parts: list[Generator] | tuple[Generator, ...] = self.parts
        count = len(parts)
        delay: Later | None = None
        exhausted, everyone = 0, True
        for k in range(count):
            i = (self.first + k) % count
            part = self.parts[i]
            step = part.next(ctx)
            if step is None:
                exhausted += 1
                successor: Generator = _NOTHING
            else:
                result, successor = step
                if isinstance(result, Op):
                    return result, AnyOf((*parts[:i], successor, *parts[i + 1 :]), (i + 1) % count)
                if isinstance(result, Later):
                    everyone = everyone and result.everyone
                    delay = result if delay is None or result.time < delay.time else delay
                else:
                    everyone = False
            if successor is not part:
                parts = (*parts[:i], successor, *parts[i + 1 :])
        if exhausted == count:
            return None
        return (Later(delay.time, everyone) if delay else PENDING), AnyOf(tuple(parts), self.first)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        parts = _update_all(self.parts, ctx, op)
        return self if parts is self.parts else AnyOf(parts, self.first)


def _update_all(parts: tuple[Generator, ...], ctx: Context, op: Op) -> tuple[Generator, ...]:
    """Pass an operation to each generator's `update`, and return their successors.

    The result is the same tuple if no generator changed.
    """
    updated = parts
    for i, part in enumerate(parts):
        changed = part.update(ctx, op)
        if changed is not part:
            updated = (*updated[:i], changed, *updated[i + 1 :])
    return updated


def phases(*parts: Generator) -> Generator:
    """Run generators in sequence; each starts after all earlier operations have completed."""
    return Phases(tuple(Synchronize(part) for part in parts))


def mix(*parts: Generator) -> Generator:
    """Take each operation from a uniformly chosen generator; see `Mix`."""
    return Mix(parts)


def rate(per_second: float, inner: Generator) -> Generator:
    """Limit a generator to about `per_second` invocations a second in total; 0: no limit."""
    return Stagger(inner, round(NANOS / per_second)) if per_second else inner


def split_workers(count: int, percent: int) -> Sequence[int]:
    """Return about `percent` percent of the workers 0 to `count` - 1.

    Worker 0 is always included and worker 1 never, so that neither group is empty. Whether a worker
    is included does not depend on `count`.
    """
    first = [0]
    first += [w for w in range(2, count) if (w - 1) * percent // 100 > (w - 2) * percent // 100]
    return [w for w in first if w < count]


def seconds(s: float) -> int:
    """Convert seconds to nanoseconds."""
    return round(s * NANOS)

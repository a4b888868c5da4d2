"""Measure the CPU time and memory of `harness check` on large history files.

    python benchmarks/files.py [--operations 1000000] [--transactions 2400000]
                               [--only PATTERN] [--rounds 3]
    python benchmarks/files.py [--awdit PROGRAM] [--porcupine PROGRAM] [--fastlin PROGRAM]
                               [--operations 1000000] [--seed 1] [--only PATTERN] [--rounds 3]
    python benchmarks/files.py --veristrong PROGRAM FOLDER [--number 0] [--peer-limit 8]
                               [--twins] [--seed 1] [--only PATTERN] [--rounds 3]

Checks run sequentially, each in a new process and without the cache. Each shape of a file
(`file_shapes.py`) and each kind of violation (`violations.py`) alternates with valid plain events,
and its line shows the ratios of the medians. List-append transactions come from `isolation.py`;
2,400,000 take 1 GB as JSON Lines. Needs `.[bench]`.

With a peer, whole processes of the harness alternate with those of the peer, and each line shows
the medians and the peer's CPU time divided by that of the harness.

- https://github.com/lassemoldrup/AWDIT and the harness read the same file of register transactions
  from `isolation.py`, in Plume's format. Each transaction counts as one operation.
- Porcupine (see `peer.py`) runs on one thread. It reads the same JSON Lines as the harness, or
  lines of seven integers. Written values are unique. Porcupine's memory is quadratic in the
  operations of a key, so the history of one key is limited to `MAX_OPERATIONS_ON_ONE_KEY`.
- https://github.com/solarrabbit99/fastlin reads a stack, a queue or a priority queue in its own
  format, and the harness reads CSV with the same operations and their clients.
- https://github.com/CzxingcHen/VeriStrong (see `veristrong.py`) reads the histories in FOLDER,
  which is `history` in its repository.
"""

from __future__ import annotations

import argparse
import itertools
import re
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import file_shapes
import isolation
import veristrong
import violations
from file_shapes import FUNCTION_NAMES
from histories import (
    NEVER_COMPLETED,
    NO_VALUE,
    READ,
    RegisterHistory,
    generate_container_history,
    generate_register_history,
)
from peer import Porcupine, write_porcupine_history
from process_cost import HARNESS, medians, time_process

from harness.history import Op, encode

# The harness's name for each of AWDIT's isolation levels.
AWDIT_LEVELS = {
    "read-committed": "strong-session-read-committed",
    "read-atomic": "read-atomic",
    "causal": "causal",
}
MAX_OPERATIONS_ON_ONE_KEY = 100_000
CONTAINER_CLIENTS = 16


class Container(NamedTuple):
    """The names of one container in both programs.

    Attributes:
        goes_next: The argument of `generate_container_history`.
        functions: The harness's names for an insertion and a removal.
    """

    goes_next: str
    model: str
    functions: tuple[str, str]
    fastlin_type: str
    fastlin_functions: tuple[str, str]


CONTAINERS = (
    Container("last", "stack", ("push", "pop"), "stack", ("push", "pop")),
    Container("first", "fifo-queue", ("enqueue", "dequeue"), "queue", ("enq", "deq")),
    Container(
        "least", "priority-queue", ("insert", "remove-min"), "priorityqueue", ("insert", "poll")
    ),
)


def history_events(history: RegisterHistory) -> Iterator[Op]:
    """Yield the invocations and completions of a register history, a microsecond apart.

    If the history has several keys, values are [key, value].
    """
    found: list[Op | None] = [None] * (2 * len(history))
    keyed = bool(history.key.any())
    for process, call, ret, key, f, a in zip(
        history.process.tolist(),
        history.call.tolist(),
        history.ret.tolist(),
        history.key.tolist(),
        history.f.tolist(),
        history.a.tolist(),
        strict=True,
    ):
        value = None if a < 0 else a
        argument = None if f == READ else value
        found[call] = Op(
            call,
            call * 1000,
            "invoke",
            process,
            FUNCTION_NAMES[f],
            [key, argument] if keyed else argument,
        )
        if ret != NEVER_COMPLETED:
            found[ret] = Op(
                ret, ret * 1000, "ok", process, FUNCTION_NAMES[f], [key, value] if keyed else value
            )
    return (op for op in found if op is not None)


def print_check_cost(name: str, path: Path, model: str, expected: int, rounds: int) -> None:
    """Print the median CPU time and memory of checking a file, with exit code `expected`."""
    command: list[str | Path] = [HARNESS, "check", "--model", model, path]
    took, memory = medians([time_process(command, expected) for _ in range(rounds)])
    print(
        f"{name}, {path.stat().st_size / 1e6:.0f} MB: {took:.2f} s, {memory:.0f} MB of memory",
        flush=True,
    )


def print_cost_ratios(
    name: str, arguments: Sequence[str | Path], plain: Sequence[str | Path], code: int, rounds: int
) -> None:
    """Print the cost of a check with exit code `code`, and its ratios to that of a plain file."""
    costs, plain_costs = [], []
    for _ in range(rounds):
        plain_costs.append(time_process([HARNESS, "check", *plain]))
        costs.append(time_process([HARNESS, "check", *arguments], code))
    (took, memory), (plain_took, plain_memory) = medians(costs), medians(plain_costs)
    print(
        f"{name}: {took:.2f} s, {memory:.0f} MB; {took / plain_took:.1f} times the CPU and "
        f"{memory / plain_memory:.1f} times the memory of plain events",
        flush=True,
    )


def compare_shapes(args: argparse.Namespace, folder: Path) -> None:
    plain_path = folder / "plain.jsonl"
    plain: list[str | Path] = [*file_shapes.PLAIN.check_arguments, plain_path]
    for number, shape in enumerate(file_shapes.SHAPES, 1):
        name, path = f"{shape.name}, {shape.suffix}", folder / f"history.{shape.suffix}"
        if not re.search(args.only, name):
            continue
        if not plain_path.exists():
            isolation.run_in_subprocess(file_shapes.write_shape, plain_path, 0, args.operations)
        isolation.run_in_subprocess(file_shapes.write_shape, path, number, args.operations)
        print_cost_ratios(name, [*shape.check_arguments, path], plain, 0, args.rounds)


def compare_violations(args: argparse.Namespace, folder: Path) -> None:
    def write(path: Path, violation: violations.Violation, keys: int) -> None:
        isolation.run_in_subprocess(
            violations.write_violation, path, violation, args.operations, keys
        )

    for keys, violation in itertools.product(violations.KEY_COUNTS, violations.VIOLATIONS):
        name = f"{violation.name}, {keys:,} {'keys' if keys > 1 else 'key'}"
        if not re.search(args.only, name):
            continue
        plain_path, path = folder / f"valid-{keys}.jsonl", folder / "history.jsonl"
        if not plain_path.exists():
            write(plain_path, violations.VALID, keys)
        write(path, violation, keys)
        plain: list[str | Path] = [*violations.check_arguments(violations.VALID, keys), plain_path]
        arguments: list[str | Path] = [*violations.check_arguments(violation, keys), path]
        print_cost_ratios(name, arguments, plain, 1, args.rounds)


class Comparison(NamedTuple):
    """One valid history, and the commands with which the harness and a peer check it.

    Attributes:
        arguments: The arguments of `harness check`.
        valid: The start of the line with which the peer reports a valid history.
    """

    name: str
    arguments: Sequence[str | Path]
    peer: Sequence[str | Path]
    valid: str


def awdit_comparisons(program: str, count: int, folder: Path) -> Iterator[Comparison]:
    path = folder / "transactions.txt"
    isolation.run_in_subprocess(isolation.write_transaction_history, path, count, "w")
    for theirs, ours in AWDIT_LEVELS.items():
        yield Comparison(
            f"AWDIT, {count:,} transactions, {theirs}",
            ["--model", ours, path],
            [program, "check", "--stack-size", "4096", "--isolation", theirs, path],
            "Consistent",
        )


def write_both_formats(
    ours: Path, theirs: Path, count: int, clients: int, keys: int, seed: int
) -> None:
    """Write one register history as JSON Lines, and as lines of integers."""
    history = generate_register_history(count, clients, keys=keys, seed=seed)
    with ours.open("wb") as file:
        file.writelines(encode(op) + b"\n" for op in history_events(history))
    write_porcupine_history(theirs, history)


def porcupine_comparisons(args: argparse.Namespace, folder: Path) -> Iterator[Comparison]:
    porcupine, events = Porcupine(args.porcupine), folder / "history.jsonl"
    integers = folder / "history.txt"
    for keys, clients in ((1, 5), (1000, 50)):
        count = args.operations if keys > 1 else min(args.operations, MAX_OPERATIONS_ON_ONE_KEY)
        isolation.run_in_subprocess(
            write_both_formats, events, integers, count, clients, keys, args.seed
        )
        for form, path in (("the same JSON Lines", events), ("integers", integers)):
            yield Comparison(
                f"Porcupine, {count:,} operations, {keys:,} {'keys' if keys > 1 else 'key'}, "
                f"{clients} clients, {form}",
                ["--model", "register", *(["--independent"] if keys > 1 else []), events],
                porcupine.command(path, 0),  # a busy machine would exceed a wall-clock limit
                "Ok",
            )


def write_container(ours: Path, theirs: Path, container: Container, count: int, seed: int) -> None:
    """Write one history of a container as CSV, and in fastlin's format.

    All times differ, because the programs treat intervals that touch differently. The priority
    queue of fastlin removes the greatest value, so it gets the values in reverse order.
    """
    history = generate_container_history(count, CONTAINER_CLIENTS, container.goes_next, seed=seed)
    columns = history.process, history.kind, history.value, history.call + 1, history.ret + 1
    with ours.open("w") as table, theirs.open("w") as log:
        table.write("client,op,value,start,end\n")
        log.write(f"# {container.fastlin_type}\n")
        for client, kind, value, start, end in zip(*(c.tolist() for c in columns), strict=True):
            is_empty = value == NO_VALUE
            cell = "" if is_empty else value
            table.write(f"{client},{container.functions[kind]},{cell},{start},{end}\n")
            number = -1 if is_empty else count - value if container.goes_next == "least" else value
            log.write(f"{container.fastlin_functions[kind]} {number} {start} {end}\n")


def fastlin_comparisons(args: argparse.Namespace, folder: Path) -> Iterator[Comparison]:
    ours, theirs = folder / "history.csv", folder / "history.log"
    for container in CONTAINERS:
        isolation.run_in_subprocess(
            write_container, ours, theirs, container, args.operations, args.seed
        )
        yield Comparison(
            f"fastlin -x, {args.operations:,} operations, {container.model}",
            ["--model", container.model, ours],
            [args.fastlin, "-x", theirs],
            "1",
        )


def print_comparison(comparison: Comparison, rounds: int) -> None:
    """Print the median CPU time and memory of alternating runs of the harness and a peer."""
    ours, peer = [], []
    for _ in range(rounds):
        ours.append(time_process([HARNESS, "check", *comparison.arguments]))
        peer.append(time_process(comparison.peer, begins=comparison.valid))
    (our_s, our_mb), (peer_s, peer_mb) = medians(ours), medians(peer)
    print(
        f"{comparison.name}: harness {our_s:.3f} s, {our_mb:.0f} MB; peer {peer_s:.3f} s, "
        f"{peer_mb:.0f} MB; ratio {peer_s / our_s:.2f}",
        flush=True,
    )


def compare_with_peers(args: argparse.Namespace, folder: Path) -> None:
    comparisons = itertools.chain(
        awdit_comparisons(args.awdit, args.operations, folder) if args.awdit else (),
        porcupine_comparisons(args, folder) if args.porcupine else (),
        fastlin_comparisons(args, folder) if args.fastlin else (),
    )
    for comparison in comparisons:
        if re.search(args.only, comparison.name):
            print_comparison(comparison, args.rounds)


def compare_with_veristrong(args: argparse.Namespace, folder: Path) -> None:
    program, root = args.veristrong
    histories = veristrong.find_histories(Path(root), args.number, args.only)
    if not histories:
        raise SystemExit(f"{root} has no history that --number and --only select")
    twin_seed = args.seed if args.twins else None
    veristrong.compare(
        program, histories, folder, rounds=args.rounds, limit_s=args.peer_limit, twin_seed=twin_seed
    )


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--operations", type=int, default=1_000_000)
    parser.add_argument("--transactions", type=int, default=0)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--awdit", metavar="PROGRAM")
    parser.add_argument("--porcupine", metavar="PROGRAM", help="Porcupine's driver")
    parser.add_argument("--fastlin", metavar="PROGRAM")
    parser.add_argument("--veristrong", nargs=2, metavar=("PROGRAM", "FOLDER"))
    parser.add_argument("--number", type=int, default=0, help="of each of VeriStrong's histories")
    parser.add_argument("--peer-limit", type=int, default=8, help="VeriStrong's CPU seconds")
    parser.add_argument("--twins", action="store_true", help="invalidate VeriStrong's histories")
    parser.add_argument("--seed", type=int, default=1, help="for fastlin, Porcupine and --twins")
    parser.add_argument("--only", metavar="PATTERN", default="", help="of the names of comparisons")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        if args.awdit or args.porcupine or args.fastlin or args.veristrong:
            compare_with_peers(args, Path(folder))
            if args.veristrong:
                compare_with_veristrong(args, Path(folder))
            return
        compare_shapes(args, Path(folder))
        compare_violations(args, Path(folder))
        if args.transactions:
            path = Path(folder, "transactions.jsonl")
            isolation.run_in_subprocess(
                isolation.write_transaction_history, path, args.transactions, "append"
            )
            name = f"{args.transactions:,} transactions in jsonl"
            print_check_cost(name, path, "serializable", 0, args.rounds)


if __name__ == "__main__":
    main()

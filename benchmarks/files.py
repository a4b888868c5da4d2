"""Measure the CPU time and memory of `harness check` on history files.

    python benchmarks/files.py [--operations 1000000] [--transactions 2400000]
                               [--only PATTERN] [--rounds 3]
    python benchmarks/files.py [--awdit PROGRAM] [--porcupine PROGRAM] [--fastlin PROGRAM]
                               [--operations 1000000] [--seed 1] [--only PATTERN] [--rounds 3]
    python benchmarks/files.py --veristrong PROGRAM FOLDER [--number 0] [--peer-limit 8]
                               [--twins] [--seed 1] [--only PATTERN] [--rounds 3]

Checks run sequentially, each in a new process. Each shape of a file
(`file_shapes.py`) and each kind of violation (`violations.py`) alternates with valid plain events,
and its line shows the ratios of the medians. List-append transactions come from `isolation.py`;
2,400,000 take 1 GB as JSON Lines. Needs `.[bench]`.

With a peer, whole processes of the harness alternate with those of the peer, and each line shows
the medians and the peer's CPU time divided by that of the harness.

- https://github.com/lassemoldrup/AWDIT and the harness read the same file of register transactions
  from `isolation.py`, in Plume's format. Each transaction counts as one operation.
- Porcupine (see `peer.py`) runs on one thread. It reads the same JSON Lines as the harness, or
  lines of seven integers. Written values are unique. Porcupine's memory is quadratic in the
  operations of a key, so the history of one key is limited to `MAX_OPERATIONS_ON_ONE_KEY`. For a
  folder of Jepsen histories in EDN, it starts once for each file, and gets the same events.
- https://github.com/solarrabbit99/fastlin reads a stack, a queue or a priority queue in its own
  format, and the harness reads CSV with the same operations and their clients. Each history is also
  checked with each violation of `container_files.py`.
- https://github.com/CzxingcHen/VeriStrong (see `veristrong.py`) reads the histories in FOLDER,
  which is `history` in its repository.
"""

import argparse
import itertools
import json
import re
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import container_files
import file_shapes
import isolation
import veristrong
import violations
from file_shapes import FUNCTION_NAMES
from histories import (
    CAS,
    NEVER_COMPLETED,
    NO_VALUE,
    READ,
    RegisterHistory,
    generate_register_history,
)
from msgspec.structs import replace
from peer import Porcupine, write_porcupine_history
from process_cost import HARNESS, medians, time_process

from harness.formats import edn
from harness.history import Op, encode
from harness.history.operations import OpType

# The harness's name for each of AWDIT's isolation levels.
AWDIT_LEVELS = {
    "read-committed": "strong-session-read-committed",
    "read-atomic": "read-atomic",
    "causal": "causal",
}
MAX_OPERATIONS_ON_ONE_KEY = 100_000
FOLDER_FILES, FOLDER_OPERATIONS = 20, 2_000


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
    """One history or folder, and the commands with which the harness and a peer check it.

    Attributes:
        arguments: The arguments of `harness check`.
        peer: The peer's command for each file.
        verdict: The start of the line with which the peer reports the expected verdict.
        code: The expected exit code of the harness.
    """

    name: str
    arguments: Sequence[str | Path]
    peer: Sequence[Sequence[str | Path]]
    verdict: str
    code: int = 0


def awdit_comparisons(program: str, count: int, folder: Path) -> Iterator[Comparison]:
    path = folder / "transactions.txt"
    isolation.run_in_subprocess(isolation.write_transaction_history, path, count, "w")
    for theirs, ours in AWDIT_LEVELS.items():
        yield Comparison(
            f"AWDIT, {count:,} transactions, {theirs}",
            ["--model", ours, path],
            [[program, "check", "--stack-size", "4096", "--isolation", theirs, path]],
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
                [porcupine.command(path, 0)],  # a busy machine would exceed a wall-clock limit
                "Ok",
            )


def jepsen_events(history: RegisterHistory) -> Iterator[Op]:
    """Yield the events of a history of keyed compare-and-sets, with failures and timeouts."""
    events = []
    columns = history.process, history.call, history.ret, history.key, history.f
    results = history.a, history.b, history.swapped
    for process, call, ret, key, f, a, b, swapped in zip(
        *(each.tolist() for each in (*columns, *results)), strict=True
    ):
        name, value = FUNCTION_NAMES[f], [a, b] if f == CAS else None if a == NO_VALUE else a
        events.append(Op(0, 2 * call, "invoke", process, name, [key, None if f == READ else value]))
        if ret == NEVER_COMPLETED:
            events.append(Op(0, 2 * call + 1, "info", process, name, [key, value], "timeout"))
        else:
            outcome: OpType = "fail" if f == CAS and not swapped else "ok"
            events.append(Op(0, 2 * ret, outcome, process, name, [key, value]))
    for index, op in enumerate(sorted(events, key=lambda op: op.time)):
        yield replace(op, index=index, time=op.time * 100_003)


def write_folders(ours: Path, theirs: Path, seed: int) -> None:
    """Write ordinary Jepsen histories as EDN, and for Porcupine in both of its formats."""
    for number in range(FOLDER_FILES):
        history = generate_register_history(
            FOLDER_OPERATIONS,
            5,
            keys=8,
            values=5,
            writes=0.25,
            swaps=0.25,
            unknown=0.02,
            seed=seed * FOLDER_FILES + number,
        )
        events = list(jepsen_events(history))
        (ours / f"{number}.edn").write_text(
            "".join(
                f"{{:index {op.index}, :time {op.time}, :type :{op.type}, :process {op.process}, "
                f":f :{op.f}, :value {edn.write(op.value)}"
                f"{f', :error :{op.error}' if op.error else ''}}}\n"
                for op in events
            )
        )
        (theirs / f"{number}.jsonl").write_bytes(b"".join(encode(op) + b"\n" for op in events))
        write_porcupine_history(theirs / f"{number}.txt", history)


def folder_comparisons(args: argparse.Namespace, folder: Path) -> Iterator[Comparison]:
    porcupine, ours, theirs = Porcupine(args.porcupine), folder / "jepsen", folder / "porcupine"
    ours.mkdir()
    theirs.mkdir()
    isolation.run_in_subprocess(write_folders, ours, theirs, args.seed)
    for form, pattern in (("JSON Lines", "*.jsonl"), ("integers", "*.txt")):
        yield Comparison(
            f"Porcupine, a folder of {FOLDER_FILES} files of {FOLDER_OPERATIONS:,} operations, "
            f"{form}",
            ["--model", "cas-register", "--independent", ours],
            [porcupine.command(path, 0) for path in theirs.glob(pattern)],
            "Ok",
        )


def fastlin_comparisons(args: argparse.Namespace, folder: Path) -> Iterator[Comparison]:
    valid, invalid = (
        container_files.Files(folder / f"{stem}.csv", folder / f"{stem}.log")
        for stem in ("valid", "invalid")
    )
    changes = folder / "changes.json"
    for container in container_files.CONTAINERS:
        isolation.run_in_subprocess(
            container_files.write_valid, valid, changes, container, args.operations, args.seed
        )
        name = f"fastlin -x, {args.operations:,} operations, {container.model}"
        model = "--model", container.model
        yield Comparison(name, [*model, valid.ours], [[args.fastlin, "-x", valid.theirs]], "1")
        for violation, replaced in json.loads(changes.read_text()).items():
            if re.search(args.only, full_name := f"{name}, {violation}"):
                container_files.write_invalid(valid, invalid, replaced)
                peer: list[str | Path] = [args.fastlin, "-x", invalid.theirs]
                yield Comparison(full_name, [*model, invalid.ours], [peer], "0", code=1)


def print_comparison(comparison: Comparison, rounds: int) -> None:
    """Print the median CPU time and memory of alternating runs of the harness and a peer."""
    ours, peer = [], []
    for _ in range(rounds):
        ours.append(time_process([HARNESS, "check", *comparison.arguments], comparison.code))
        costs = [time_process(each, begins=comparison.verdict) for each in comparison.peer]
        peer.append((sum(seconds for seconds, _ in costs), max(mb for _, mb in costs)))
    (our_s, our_mb), (peer_s, peer_mb) = medians(ours), medians(peer)
    print(
        f"{comparison.name}: harness {our_s:.3f} s, {our_mb:.0f} MB; peer {peer_s:.3f} s, "
        f"{peer_mb:.0f} MB; ratio {peer_s / our_s:.2f}",
        flush=True,
    )


def compare_with_peers(args: argparse.Namespace, folder: Path) -> None:
    comparisons = itertools.chain(
        awdit_comparisons(args.awdit, args.operations, folder) if args.awdit else (),
        folder_comparisons(args, folder) if args.porcupine else (),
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

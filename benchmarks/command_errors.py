"""Measure how many of the possible error replies the `commands` workload triggers.

    python benchmarks/command_errors.py [--runs 10] [--seconds 30] [--env simulated] [--folder RUNS]

An error is a command and a code, such as `LPUSH WRONGTYPE`. The possible errors come from running
well-formed commands in the model against keys of every type. An error counts only if a read follows
it, so that the run's verdict shows that it changed nothing. `--env local` uses a real
`redis-server`.
"""

import argparse
import random
import tempfile
from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from harness import pipeline
from harness.history.operations import Pair
from harness.plugins.fuzzers.commands.checker import error_in
from harness.plugins.fuzzers.commands.generator import LONG_TTLS, CommandGenerator
from harness.plugins.fuzzers.commands.values import KEYS_PER_KIND
from harness.plugins.fuzzers.generation.docs import read_docs
from harness.results import Run, plan_run
from harness.spec import Spec
from harness.verdicts import VERDICT_NAMES
from targets.engine.models.sequential import CommandModel

TARGETS = {"simulated": "memorydb", "local": "redis"}
CODES = ("WRONGTYPE", "NOGROUP", "BUSYGROUP")
SAMPLES_PER_COMMAND = 12  # Calls generated per command to discover its possible errors.
Errors = set[tuple[str, str]]


def possible_errors(model: CommandModel) -> Errors:
    """Return the errors that commands can return. All reject a wrong argument count with ERR."""
    names, rng = [f"k{i}" for i in range(sum(KEYS_PER_KIND.values()))], random.Random(1)
    errors_found: Errors = set()
    for command in filter(lambda c: model.supports_name(c.words), read_docs(*model.command_docs())):
        generator, name = CommandGenerator(model, [command]), " ".join(command.words)
        errors_found.add((name, "ERR"))
        calls = [
            generator.generate(
                rng, model.init(), names, reads=not command.writes, time_ms=0, times=LONG_TTLS
            ).words
            for _ in range(SAMPLES_PER_COMMAND)
        ]
        calls = [
            arguments
            for arguments in calls
            if model.name_of(arguments) == name and model.can_check(arguments, names)
        ]
        for code in CODES:
            if any(
                model.is_possible_reply_kind(arguments, (("error", code),)) for arguments in calls
            ):
                errors_found.add((name, code))
    return errors_found


def observed_errors(pairs: Sequence[Pair], model: CommandModel) -> Iterator[tuple[str, str]]:
    """Yield (command, error code) for each error reply after which the client read the key."""
    clients: dict[int | str, list[Pair]] = {}
    for p in pairs:
        clients.setdefault(p.invoke.process, []).append(p)
    for client_pairs in clients.values():
        for p, after in pairwise(client_pairs):
            if p.invoke.f not in ("read", "write") or {p.type, after.type} != {"ok"}:
                continue
            arguments, reply = p.value[1][:2]
            code, keys = error_in(reply), set(model.keys_of(arguments))
            read = model.keys_of(after.value[1][0]) if after.invoke.f == "read" else []
            if code and len(read) == 1 and (not keys or keys.issuperset(read)):
                yield model.name_of(arguments), code


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--env", choices=TARGETS, default="simulated")
    parser.add_argument("--runs", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=30.0)
    parser.add_argument("--folder", type=Path, help="keep the runs here, and count those again")
    args = parser.parse_args()
    root = args.folder or Path(tempfile.mkdtemp())
    errors_found: Errors = set()
    server = ""
    for seed in range(1, args.runs + 1):
        test = root / str(seed)
        folder = next((Run(p) for p in sorted(test.glob("*/*")) if p.name != "latest"), None)
        if folder is None:
            folder = plan_run(test, "commands")
            spec = Spec(
                target=TARGETS[args.env],
                environment=args.env,
                workload="commands",
                nemesis="none",
                time_limit_s=args.seconds,
                seed=seed,
            )
            pipeline.execute(spec, folder)
        checked = pipeline.judge(folder)
        server = checked.record.target.version
        errors = list(observed_errors(checked.recorded.pairs, CommandModel.of(server)))
        errors_found.update(errors)
        effects = (checked.results.tested and checked.results.tested.effects) or {"none": 0}
        rarest = min(effects, key=lambda name: effects[name])
        valid, operations = VERDICT_NAMES[checked.results.valid], len(checked.recorded.pairs)
        print(
            f"run {seed}: {valid}, {operations:,} operations, "
            f"rarest effect {rarest} {effects[rarest]}, {len(errors)} errors, "
            f"{len(set(errors))} different ones",
            flush=True,
        )
    possible = possible_errors(CommandModel.of(server))
    print(
        f"{len(errors_found & possible)} of {len(possible)} errors occurred, "
        "each followed by a read"
    )
    for kind, differences in (
        ("missing", possible - errors_found),
        ("not expected", errors_found - possible),
    ):
        if differences:
            print(f"{kind}: " + ", ".join(" ".join(each) for each in sorted(differences)))


if __name__ == "__main__":
    main()

"""Compares `harness check` with VeriStrong on the histories that its repository publishes.

The histories are in dbcop's binary format, and their transactions write a value more than once.
The harness reads each converted to AWDIT's text format. `files.py` has the command line.
"""

import random
import re
import signal
import statistics
import struct
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

from process_cost import HARNESS, run_process

type Verdict = Literal["valid", "invalid", "unknown", "timeout", "crash"]

DECIDED = ("valid", "invalid")
EXPERIMENTS = ("fig10", "fig5", "fig13-14-15-table1")
# Python's start-up dominates the comparison on a history that the peer decides sooner.
LONG_CHECK_S = 0.5
# Whether the step is a write, its key, its value, and whether it succeeded.
STEP = struct.Struct("<?qq?")


class Step(NamedTuple):
    """A successful read or write, and its offset in the binary file."""

    is_write: bool
    key: int
    value: int
    offset: int


type Session = list[list[Step]]


def parse_sessions(data: bytes) -> list[Session]:
    """Return the committed transactions of each session of a history in dbcop's binary format."""
    offset = 40  # five numbers describe the generator's parameters

    def read_length() -> int:
        nonlocal offset
        offset += 8
        return int.from_bytes(data[offset - 8 : offset], "little")

    for _ in range(3):  # a description, and the start and end times as text
        length = read_length()
        offset += length
    sessions: list[Session] = []
    for _ in range(read_length()):
        sessions.append([])
        for _ in range(read_length()):
            steps = []
            for _ in range(read_length()):
                is_write, key, value, succeeded = STEP.unpack_from(data, offset)
                if succeeded:
                    steps.append(Step(is_write, key, value, offset))
                offset += STEP.size
            is_committed = data[offset]
            offset += 1
            if is_committed and steps:
                sessions[-1].append(steps)
    return sessions


def as_text(sessions: Sequence[Session]) -> str:
    """Return a history in AWDIT's format."""

    def lines(steps: list[Step]) -> str:
        return "".join(f"{'w' if s.is_write else 'r'} {s.key} {s.value}\n" for s in steps)

    return "=\n".join("-\n".join(map(lines, session)) for session in sessions if session)


def with_changed_read(data: bytes, seed: str) -> bytes | None:
    """Change one read to another value that several transactions write to its key.

    The read is its transaction's only step on that key, so the transaction stays consistent in
    itself. The result may still be valid. Returns None if no read can be changed.
    """
    transactions = [steps for session in parse_sessions(data) for steps in session]
    writers: Counter[tuple[int, int]] = Counter()
    for steps in transactions:
        writers.update({step.key: step.value for step in steps if step.is_write}.items())
    repeated: dict[int, list[int]] = {}
    for (key, value), count in writers.items():
        if count > 1:
            repeated.setdefault(key, []).append(value)
    reads = [
        step
        for steps in transactions
        for step in steps
        if not step.is_write
        and repeated.get(step.key, [step.value]) != [step.value]
        and sum(other.key == step.key for other in steps) == 1
    ]
    if not reads:
        return None
    rng = random.Random(seed)
    read = rng.choice(reads)
    value = rng.choice([each for each in repeated[read.key] if each != read.value])
    changed = bytearray(data)
    STEP.pack_into(changed, read.offset, False, read.key, value, True)
    return bytes(changed)


class Check(NamedTuple):
    verdict: Verdict
    seconds: float


def check_with_harness(path: Path) -> Check:
    finished = run_process([HARNESS, "check", "--model", "strong-session-serializable", path])
    verdicts: dict[int, Verdict] = {0: "valid", 1: "invalid", 2: "unknown"}
    return Check(verdicts.get(finished.code, "crash"), finished.seconds)


def check_with_peer(program: str, path: Path, limit_s: int) -> Check:
    finished = run_process([program, path, "--pruning", "fast"], limit_s)
    if finished.code == 0 and finished.printed("accept: "):
        return Check("valid" if finished.printed("accept: true") else "invalid", finished.seconds)
    # Either the limit or a lack of memory sends SIGKILL. The time so far is a lower bound for both.
    return Check("timeout" if finished.code == -signal.SIGKILL else "crash", finished.seconds)


def median_check(checks: Sequence[Check]) -> Check:
    """Return the median time, with the last verdict, because only that one may be undecided."""
    return Check(checks[-1].verdict, statistics.median(check.seconds for check in checks))


class Row(NamedTuple):
    """The checks of one history by both programs."""

    name: str
    ours: Check
    peer: Check

    @property
    def ratio(self) -> float | None:
        """The peer's CPU time divided by ours, which is a lower bound if the peer timed out."""
        if self.ours.verdict not in DECIDED or self.peer.verdict == "crash":
            return None
        return self.peer.seconds / self.ours.seconds

    @property
    def problem(self) -> str:
        verdicts = {self.ours.verdict, self.peer.verdict}
        return "DISAGREEMENT" if verdicts == {*DECIDED} else "CRASH" if "crash" in verdicts else ""

    def __str__(self) -> str:
        bound = "at least " if self.peer.verdict == "timeout" else ""
        return (
            f"{self.name}: harness {self.ours.verdict}, {self.ours.seconds:.2f} s; "
            f"peer {self.peer.verdict}, {self.peer.seconds:.2f} s"
            + ("" if self.ratio is None else f"; ratio {bound}{self.ratio:.2f}")
            + (f"; {self.problem}" if self.problem else "")
        )


def summarize(rows: Sequence[Row]) -> Iterator[str]:
    """Yield the lines of the summary."""
    yield (
        f"Of {len(rows)} histories, the harness decided "
        f"{sum(row.ours.verdict in DECIDED for row in rows)}, and VeriStrong "
        f"{sum(row.peer.verdict in DECIDED for row in rows)}."
    )
    groups = {
        "both decided": [row for row in rows if row.peer.verdict in DECIDED],
        "with the peer's timeouts as lower bounds": rows,
        f"the peer needs at least {LONG_CHECK_S} s": [
            row for row in rows if row.peer.seconds >= LONG_CHECK_S
        ],
    }
    for name, group in groups.items():
        if ratios := [row.ratio for row in group if row.ratio is not None]:
            yield (
                f"{name} ({len(ratios)}): median ratio {statistics.median(ratios):.2f}, "
                f"least {min(ratios):.2f}"
            )


def find_histories(root: Path, number: int, only: str) -> dict[str, Path]:
    """Return the file with the given number of each setting whose name matches `only`."""
    found = {
        f"{experiment}/{path.parent.parent.name}": path
        for experiment in EXPERIMENTS
        for path in sorted((root / experiment).glob(f"*/hist-{number:05}/history.bincode"))
    }
    return {name: path for name, path in found.items() if re.search(only, name)}


def compare(
    program: str,
    histories: dict[str, Path],
    folder: Path,
    *,
    rounds: int,
    limit_s: int,
    twin_seed: int | None,
) -> None:
    """Print a line for each history, and a summary. Raises SystemExit for a disagreement or crash.

    Args:
        twin_seed: Check a twin of each history from `with_changed_read` instead, and omit the
            twins that are valid.
    """
    ours_path, peer_path = folder / "history.txt", folder / "history.bincode"
    rows, omitted = [], 0
    for name, path in histories.items():
        data: bytes | None = path.read_bytes()
        if data and twin_seed is not None:
            data = with_changed_read(data, f"{twin_seed} {name}")
        if data is None:
            omitted += 1
            continue
        peer_path.write_bytes(data)
        ours_path.write_text(as_text(parse_sessions(data)))
        ours, peer = [], []
        for _ in range(rounds):
            ours.append(check_with_harness(ours_path))
            peer.append(check_with_peer(program, peer_path, limit_s))
            if ours[-1].verdict not in DECIDED or peer[-1].verdict not in DECIDED:
                break
        row = Row(name, median_check(ours), median_check(peer))
        is_valid = "valid" in (row.ours.verdict, row.peer.verdict)
        if twin_seed is not None and is_valid and not row.problem:
            omitted += 1
            continue
        rows.append(row)
        print(row, flush=True)
    print(*summarize(rows), sep="\n")
    if omitted:
        print(f"Omitted because the twin is valid, or no read can be changed: {omitted}")
    if problems := [f"{row.problem}: {row.name}" for row in rows if row.problem]:
        raise SystemExit("\n".join(problems))

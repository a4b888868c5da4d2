"""A baseline of every named bug accepts no faulty server whose harm resembles one of them.

Each server is a copy of a released binary in which one imported function does nothing.
"""

import shlex
import struct
from pathlib import Path
from typing import NamedTuple

import pytest

from harness.campaigns.hunt.campaign import STATE, HuntState
from harness.cli import run_command
from harness.judging.baseline import KnownFailure, bug_name
from harness.redis.track_record import BUGS
from tests.simulation.real_servers.binaries import REDIS_8, VALKEY, binary_named
from tests.support.exploration import soak_except

pytestmark = pytest.mark.real

SHT_DYNSYM = 11
AOF = "--nodes 1 --workload set --option appendonly=yes --concurrency 6"
FULL_DISK = f"{AOF} --option appendfsync=everysec --nemesis rewrite,full-disk:lacks=space"
FULL_DISK += " --interval 0.6 --time-limit 4 --rate 60 --value-size 2kB"


class Lookalike(NamedTuple):
    """A faulty server, and its hunt.

    Attributes:
        needs_experiment: Whether the symptoms of the bug match, so that only a repeat refutes it.
    """

    server: str
    disabled: str
    options: str
    needs_experiment: bool = True


# By the bug that each resembles.
LOOKALIKES = {
    "io-threads-reply-before-fsync": Lookalike(
        REDIS_8,
        "fdatasync",
        f"{AOF} --option appendfsync=always --option io-threads=2 --nemesis slow-disk,power-all "
        "--env-option unsynced=lost --interval 0.4 --time-limit 2 --rate 40",
    ),
    "waitaof-before-fsync": Lookalike(
        VALKEY,
        "fdatasync",
        f"{AOF} --option appendfsync=everysec --write-concern waitaof=1,0 --nemesis power-all "
        "--env-option unsynced=lost --interval 1.5 --time-limit 4 --rate 40 --timeout 2",
    ),
    "aof-hole": Lookalike(REDIS_8, "ftruncate64", FULL_DISK, needs_experiment=False),
    "aof-zero-tail": Lookalike(
        REDIS_8,
        "truncate64",
        f"{AOF} --option appendfsync=everysec --nemesis power --rate 60 --interval 0.3 "
        "--time-limit 9 --value-size 2kB --env-option unsynced=random --env-option file-system=xfs",
        needs_experiment=False,
    ),
    "empty-nodes-conf": Lookalike(
        VALKEY,
        "rename",
        "--target cluster --nodes 3 --option shards=3 --workload set --option appendonly=no "
        "--option save= --nemesis power --env-option file-system=xfs --time-limit 2 --rate 20 "
        "--max-recovery 3s",
    ),
}


def without_function(server: Path, function: str, folder: Path) -> Path:
    """Copy a server, and make it import the harmless `getpid` in place of a function."""
    elf = bytearray(server.read_bytes())
    table, count = struct.unpack_from("<Q12xH", elf, 0x28)
    sections = [struct.unpack_from("<4xI16xQQI", elf, table + 64 * i) for i in range(count)]
    _, start, size, link = next(each for each in sections if each[0] == SHT_DYNSYM)
    symbols = {}
    for symbol in range(start, start + size, 24):  # each begins with the offset of its name
        name = sections[link][1] + struct.unpack_from("<I", elf, symbol)[0]
        symbols[elf[name : elf.index(0, name)].decode()] = symbol
    struct.pack_into("4s", elf, symbols[function], elf[symbols["getpid"] : symbols["getpid"] + 4])
    copy = folder / server.name
    copy.write_bytes(elf)
    copy.chmod(0o755)
    return copy


def hunt(server: Path, options: str, folder: Path) -> tuple[int, HuntState]:
    baseline = folder / "known.toml"
    baseline.write_text("\n".join(KnownFailure(bug=bug.id).as_toml() for bug in BUGS))
    command = f"hunt --env simulated --seed 1 --runs 1 --jobs 1 --no-shrink {options}"
    paths = ["--binary", server, "--baseline", baseline, "--results", folder]
    target = [] if "--target" in options else ["--target", "redis"]
    code = run_command([*shlex.split(command), *target, *map(str, paths)])
    return code, STATE.read(STATE.find("", folder))


@pytest.mark.parametrize("bug", soak_except(LOOKALIKES, "waitaof-before-fsync"))
def test_a_server_with_the_harm_of_an_accepted_bug_fails_its_hunt(bug, tmp_path, capsys) -> None:
    case = LOOKALIKES[bug]
    server = without_function(binary_named(case.server), case.disabled, tmp_path)
    code, state = hunt(server, case.options, tmp_path)
    assert code == 1
    assert all(group.is_new for group in state.failing_groups)
    refuted = [bug_name(g.experiment.bug) for g in state.failing_groups if g.experiment]
    assert (bug in refuted) == case.needs_experiment
    assert ("/found/repeat/report.html" in capsys.readouterr().out) == case.needs_experiment


@pytest.mark.soak
def test_a_released_server_has_its_bug_confirmed(tmp_path: Path) -> None:
    code, state = hunt(binary_named(REDIS_8), FULL_DISK, tmp_path)
    assert code == 0
    assert [(bug_name(g.bug), g.naming) for g in state.groups] == [("aof-hole", "confirmed")]

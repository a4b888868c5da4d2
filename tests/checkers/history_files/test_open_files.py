"""A check releases its history file at once, without waiting for a garbage collection.

The scanner maps the file into memory, which holds a descriptor. If a reference cycle retains the
map, a check of many files runs out of descriptors, and the disk cannot be unmounted.
"""

import random
import resource
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.model_names import ALL_MODELS, WEAK_MODELS
from harness.cli import run_command
from harness.history import encode
from harness.history.files import gc_disabled
from harness.registry import names
from tests.checkers.isolation import stores
from tests.support.exploration import random_for
from tests.support.histories.files import CASES, DEEP, GOOD, STALE, jsonl

MEMORY_MAPS = Path("/proc/self/maps")
needs_proc = pytest.mark.skipif(not MEMORY_MAPS.exists(), reason="needs Linux")
OPTIONS = ([], ["--explain"], ["--independent"], ["--json"], ["--time-limit", "60"])


@pytest.fixture
def no_garbage_collection() -> Iterator[None]:
    with gc_disabled():
        yield


def is_mapped(path: Path) -> bool:
    return str(path) in MEMORY_MAPS.read_text()


def random_history(rng: random.Random) -> str:
    """Return a history that may be valid, invalid, unreadable or meant for another model."""
    if rng.random() < 0.4:
        return b"".join(map(encode, stores.generate(rng))).decode()
    return rng.choice([GOOD, STALE, DEEP, *(jsonl(*case[1]) for case in CASES.values())])


@pytest.mark.slow
@needs_proc
@pytest.mark.usefixtures("no_garbage_collection")
@pytest.mark.parametrize("model", sorted({*names("harness.models"), *WEAK_MODELS, ALL_MODELS}))
def test_the_file_is_released_after_every_verdict_and_error(tmp_path: Path, model: str) -> None:
    rng = random_for(model)
    for number, options in enumerate(2 * OPTIONS):
        path = tmp_path / f"{number}.jsonl"
        path.write_text(random_history(rng))
        code = run_command(["check", str(path), "--model", model, *options])
        assert code in (0, 1, 2, 254)
        assert not is_mapped(path), (options, code, path.read_text())


@needs_proc
@pytest.mark.usefixtures("no_garbage_collection")
def test_the_history_of_a_result_is_readable_after_the_file_is_released(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    path.write_text(GOOD)
    result = check_file(path, HistoryFileOptions(model="register"))
    assert is_mapped(path)  # otherwise the tests of this module would prove nothing
    recorded = result.recorded
    del result
    assert not is_mapped(path)
    assert len(recorded.pairs) == 2


@pytest.mark.system
@pytest.mark.parametrize("options", [[], ["--report", "report.html"]], ids=["table", "report"])
def test_more_files_than_descriptors_can_be_checked(tmp_path: Path, options: list[str]) -> None:
    for number in range(60):
        (tmp_path / f"{number}.jsonl").write_text(GOOD)
    done = subprocess.run(
        [sys.executable, "-m", "harness", "check", ".", "--model", "register", *options],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (20, 20)),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "60 histories: 60 valid" in done.stdout

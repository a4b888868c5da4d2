"""Replays a single short invalid run of simulated real servers, after its verdict has been printed.

A real server could use something that the simulator neither controls nor detects. Only a second
run shows that. The verdict belongs to the recorded history, so no outcome of the replay changes it.
A replay costs almost as much as the run, so a longer run is left to `harness replay`. A minimized
run is always replayed, because others will rely on its reproduction.
"""

import contextlib
import os
import shlex
from collections.abc import Callable
from typing import Final

from harness.campaigns.matrix import IN_MATRIX_VARIABLE
from harness.campaigns.replay import replay, verify
from harness.cli.output.results import Outputs
from harness.cli.output.rows import Row, print_rows
from harness.cli.output.text import LiveLine
from harness.errors import HarnessError
from harness.history.results import Results
from harness.printing import Styled, display_path, echo
from harness.results import Run, write_json
from harness.spec import Spec

# The largest run that is replayed. The limits are not CPU time, so that a seed has one output.
# A whole Sentinel run takes about 2 s of CPU for 5 s and 2,500 operations, 4 s for 5 s and
# 10,000 operations, and 10 s for 30 s and 20,000 operations.
MAX_TIME_LIMIT_S: Final = 5
MAX_OPERATIONS: Final = 5_000


def verify_by_replay(
    spec: Spec, results: Results, folder: Run, password: str | None, outputs: Outputs
) -> None:
    """Replay a short invalid run of simulated real servers outside a matrix; report the outcome."""
    record = folder.read_record()
    if record.environment.binaries is None or IN_MATRIX_VARIABLE in os.environ:
        return
    is_text = outputs.form == "text"
    if _is_short(spec, results):
        identical, text = _replay(folder, lambda: verify(folder, spec, password), quiet=not is_text)
        label = "checked" if identical else "warning"
    else:
        identical, label = None, "note"
        text = (
            f"no replay verified this run, because it exceeds {MAX_TIME_LIMIT_S} s or "
            f"{MAX_OPERATIONS:,} operations; `{_replay_command(folder)}` verifies it"
        )
    _report(folder, identical, label, text, is_text=is_text)


def verify_minimized(folder: Run, binary: str | None) -> None:
    """Replay a minimized run of simulated real servers, and report the outcome."""
    if folder.read_record().environment.binaries is not None:
        identical, text = _replay(folder, lambda: replay(folder, binary).identical, quiet=False)
        _report(folder, identical, "checked" if identical else "warning", text, is_text=True)


def _report(folder: Run, identical: bool | None, label: str, text: str, *, is_text: bool) -> None:
    with contextlib.suppress(HarnessError):  # the exit code must not depend on this file
        write_json(folder.verification, {"identical": identical, "why": text})
    if is_text:
        lead = Styled(f"{label:8}", "yellow" if label == "warning" else None)
        print_rows([Row((lead,), text)])
    elif not identical:  # --json and --quiet print exactly one line for each run
        echo(f"{label}: {text}", err=True)


def _is_short(spec: Spec, results: Results) -> bool:
    scope = results.tested
    operations = 0 if scope is None else sum(scope.operations.values()) + scope.unsuccessful
    return spec.time_limit_s <= MAX_TIME_LIMIT_S and operations <= MAX_OPERATIONS


def _replay_command(folder: Run) -> str:
    return shlex.join(["harness", "replay", display_path(folder.path)])


def _replay(
    folder: Run, is_identical: Callable[[], bool], *, quiet: bool
) -> tuple[bool | None, str]:
    """Return (whether the replay was identical, or None if it did not finish; a sentence)."""
    stands = "the verdict on the recorded history stands"
    try:
        with LiveLine(quiet=quiet) as line:
            line("replaying the run to verify that it repeats (Ctrl-C skips this)")
            identical = is_identical()
    except KeyboardInterrupt:
        return None, f"the verifying replay was interrupted; {stands}"
    except HarnessError as e:
        return None, f"the verifying replay failed ({e}); {stands}"
    if identical:
        return True, "a replay of this run was identical"
    return False, (
        f"a replay differed from this run, so the seed may not reproduce it; {stands}, and "
        f"`{_replay_command(folder)}` shows the first difference"
    )

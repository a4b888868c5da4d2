"""Replays a single invalid run of simulated real servers, after its verdict has been printed.

A real server could use something that the simulator neither controls nor detects. Only a second
run shows that. The verdict belongs to the recorded history, so no outcome of the replay changes it.
"""

from __future__ import annotations

import contextlib
import os
import shlex

from harness.campaigns.matrix import IN_MATRIX_VARIABLE
from harness.campaigns.replay import verify
from harness.cli.output import screen
from harness.cli.output.results import Outputs
from harness.cli.output.text import LiveLine
from harness.errors import HarnessError
from harness.printing import Styled, display_path, echo
from harness.results import Run, write_json
from harness.spec import Spec


def verify_by_replay(spec: Spec, folder: Run, password: str | None, outputs: Outputs) -> None:
    """Replay an invalid run if it simulated real servers outside a matrix; report the outcome."""
    record = folder.read_record()
    if record.environment.binaries is None or IN_MATRIX_VARIABLE in os.environ:
        return
    is_text = outputs.form == "text"
    identical, text = _replay(spec, folder, password, quiet=not is_text)
    with contextlib.suppress(HarnessError):  # the exit code must not depend on this file
        write_json(folder.verification, {"identical": identical, "why": text})
    if is_text and screen.is_terminal():
        # Without a label, the sentence continues the closing block, which has the outcome.
        sentence = Styled(f"{text[0].upper()}{text[1:]}.", None if identical else "yellow")
        screen.show(screen.paragraph("", sentence))
    elif is_text:
        echo(f"{'checked' if identical else 'warning':8}{text}")
    elif not identical:  # --json and --quiet print exactly one line for each run
        echo(f"warning: {text}", err=True)


def _replay(
    spec: Spec, folder: Run, password: str | None, *, quiet: bool
) -> tuple[bool | None, str]:
    """Return (whether the replay was identical, or None if it did not finish; a sentence)."""
    stands = "the verdict on the recorded history stands"
    try:
        with LiveLine(quiet=quiet) as line:
            line("replaying the run to verify that it repeats (Ctrl-C skips this)")
            identical = verify(folder, spec, password)
    except KeyboardInterrupt:
        return None, f"the verifying replay was interrupted; {stands}"
    except HarnessError as e:
        return None, f"the verifying replay failed ({e}); {stands}"
    if identical:
        return True, "a replay of this run was identical"
    command = shlex.join(["harness", "replay", display_path(folder.path)])
    return False, (
        f"a replay differed from this run, so the seed may not reproduce it; {stands}, and "
        f"`{command}` shows the first difference"
    )

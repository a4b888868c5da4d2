"""Suggests the next step after a hunt."""

from pathlib import Path

from harness.campaigns.hunt.baseline_file import BASELINE
from harness.campaigns.hunt.campaign import HuntState
from harness.campaigns.hunt.page import failure_with_links, resume_command
from harness.campaigns.hunt.space import could_simulate_binaries
from harness.campaigns.shrinking.real_trials import can_repeat
from harness.printing import display_path
from harness.wording.advice import Advice

SIMULATION_HINT = (
    "To search failovers under varied network delays, with failures that replay exactly, also hunt "
    "with --env simulated."
)


def next_step(state: HuntState, folder: Path) -> Advice:
    """Return the most useful step. Its command works in the current directory."""
    if state.failing_groups:
        return _after_failure(state, folder)
    if state.lack_of_evidence and state.unknown_samples:
        return Advice(text="Repeat the first unknown run above to find its cause, and hunt again.")
    if state.unjudged_runs:
        return Advice(text="Read the reports of the runs that were not judged: they may show bugs.")
    text = "Continue the hunt for ten more minutes."
    if could_simulate_binaries(state.asked.spec):
        text = f"{SIMULATION_HINT} Or continue this hunt for ten more minutes."
    return Advice(text=text, command=resume_command(state, folder))


def _after_failure(state: HuntState, folder: Path) -> Advice:
    group = state.failing_groups[0]
    if not group.is_new:  # new failures come first, so there is none
        baseline = display_path(folder / BASELINE)
        return Advice(
            text=f"To accept the known bugs, review {baseline} and pass it to --baseline."
        )
    failure = failure_with_links(group, folder)
    is_untried = group.shrunk is None and not group.reproduction
    if is_untried and failure.reports and (state.asked.simulated or can_repeat(state.asked.spec)):
        return Advice(text="Minimize the first failure.", command=failure.shrink)
    if failure.test is None:
        return Advice(text="Repeat the first failure with its command above.")
    text = "Fix the first failure. Its regression test fails for as long as it occurs."
    return Advice(text=text, command=failure.test.command)

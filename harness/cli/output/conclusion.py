"""Lays out a run's outcome: the first word in a pipe, the closing block and the closing line."""

from harness.cli.output import screen
from harness.printing import COLOUR, Styled, echo
from harness.verdicts import FAILED, PASSED, UNDECIDED
from harness.wording.conclusion import Conclusion


def piped_lead(conclusion: Conclusion) -> str:
    """Return the start of piped output. Scripts read its first word, which is the verdict."""
    verdict = conclusion.verdict
    if conclusion.tone == verdict or not conclusion.qualifier:
        return verdict
    return f"{verdict} ({conclusion.outcome.removeprefix(f'{verdict}, ')})"


def explain_outcome(conclusion: Conclusion) -> list[str]:
    """Return the sentence that follows a label other than the verdict, if there is such a label."""
    if not conclusion.overrides_verdict:
        return []
    sentence = f"{conclusion.qualifier[:1].upper()}{conclusion.qualifier[1:]}."
    if conclusion.has_failed_gate:
        return [sentence]
    return [f"{sentence} The verdict is {conclusion.verdict}."]


def conclusion_block(conclusion: Conclusion, *texts: str) -> list[screen.Line]:
    """Return the block that ends the output on a terminal, in the colour of the exit code."""
    texts = (*explain_outcome(conclusion), *texts)
    return screen.closing_block(conclusion.label, *texts, colour=COLOUR[conclusion.tone])


def print_closing_line(code: int, text: str) -> None:
    """End the output with the outcome. Standard output begins with it, and keeps its form."""
    words = {PASSED: "passed", FAILED: "failed", UNDECIDED: "inconclusive"}
    colour = {PASSED: "green", UNDECIDED: "yellow"}.get(code, "red")
    word = Styled(words.get(code, "error"), colour, bold=True)
    echo(word, f" (exit code {code}): {text}", err=True)

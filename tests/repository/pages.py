"""Parses the code blocks of the README and of docs/, and their test annotations.

An annotation ("mark") is an HTML comment on a line of its own, directly above a block. Readers do
not see it.

Above a shell block:
    not run: REASON           The block needs something that tests do not have.
    not run (TEXT): REASON    The same, for the commands of the block that contain TEXT.
    tested by: FILE::TEST     The block needs a deployment, on which that test runs it in CI.
    verdicts: invalid valid   The expected verdicts, one for each run or check.
    time limit: 6             The expected results hold in runs this short. `full`: run as written.
    time limit: night         The results need long runs, so only `make nightly` checks them.
    shortened: OPTIONS        CI sets these options, which make the results quick and certain.
                              A `--plan` among them replaces `--nemesis` and `--hold`.
    before: COMMAND           Prepares something that the reader already has. It must succeed.
    after: COMMAND            Checks the effect of the block. It must succeed.
Above a shell block or a file:
    replace: OLD => NEW       Fills in a placeholder, or makes an example smaller.
Above any other block:
    file: NAME                The reader saves the block under this name.
    output                    The last command prints these lines, in this order. `…` is any text.
    output: numbers vary      The same, but numbers and node names differ from run to run.
    output: wording varies    The same, and only the text before a line's first number or colon.

In a `console` block, the first line is a command after `$ `, and the other lines are its output.

CI runs the README and every guide, but the `LONG_GUIDES` of `test_commands.py` only up to their
first run. `make nightly` adds the rest of these guides, the other pages and full-length runs.
A run lasts one second unless its block has `time limit` or `shortened`, so a block that states a
verdict or output needs one of them. The result must then be the same every time, even on a busy
machine: the run is simulated, has no faults, or follows a fault plan. Otherwise choose `night`,
which guides may not use. A run whose result is not checked may be valid or unknown. It may be
invalid only if the page says so, it has a deliberate bug, or it injects faults into a target that
loses writes by design.

Commands that are not run, and `harness` commands in inline code, are parsed and resolved.
`test_docs.py` executes the Python blocks that no shell block uses as a file.
"""

import re
import shlex
from dataclasses import dataclass

from tests.conftest import ROOT

PAGES = [
    str(path.relative_to(ROOT)) for path in [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]
]
GUIDES = [page for page in PAGES if page == "README.md" or page.startswith("docs/guides/")]
MARKS = {
    "not run",
    "tested by",
    "verdicts",
    "time limit",
    "shortened",
    "before",
    "after",
    "replace",
    "file",
    "output",
}
BLOCK = re.compile(r"^((?:<!--.*-->\n)*)```(\S*)\n((?s:.*?))^```$", re.MULTILINE)
MARK = re.compile(r"<!-- ([a-z ]+?)(?: \((.+?)\))?(?:: (.+))? -->")


@dataclass(frozen=True)
class Mark:
    """An HTML comment above a code block, of the form `<!-- name (scope): value -->`."""

    name: str
    scope: str  # the text in parentheses
    value: str


@dataclass(frozen=True)
class Block:
    """A fenced code block of a documentation page.

    Attributes:
        where: The location, as `page:line`.
        follows_shell: Whether the block directly follows a shell block, with no text between them.
    """

    where: str
    language: str
    text: str
    marks: tuple[Mark, ...]
    follows_shell: bool = False

    @property
    def is_shell(self) -> bool:
        return self.language in ("sh", "bash", "shell", "console")

    def values(self, name: str) -> list[str]:
        return [mark.value for mark in self.marks if mark.name == name]

    def apply_replacements(self, text: str) -> str:
        """Apply the block's `<!-- replace: OLD => NEW -->` annotations to `text`."""
        for replacement in self.values("replace"):
            old, _, new = replacement.partition(" => ")
            assert old in self.text, f"{self.where}: the block has no {old!r} to replace"
            text = text.replace(old, new)
        return text

    def commands(self) -> list[str]:
        """Return the commands, without comments. A here-document is part of its command."""
        text = self.text.replace("\\\n", " ")
        if self.language == "console":
            return [text.splitlines()[0].removeprefix("$ ")]
        found = re.finditer(r"^.*<<'(\w+)'\n(?s:.*?)^\1$|^.+$", text, re.MULTILINE)
        return [each[0] if each[1] else re.sub(r"\s+# .*", "", each[0]) for each in found]

    def is_run(self, command: str) -> bool:
        return not any(
            mark.name in ("not run", "tested by") and mark.scope in command for mark in self.marks
        )


def blocks(page: str) -> list[Block]:
    text = (ROOT / page).read_text()
    found: list[Block] = []
    end = 0
    for match in BLOCK.finditer(text):
        where = f"{page}:{text.count(chr(10), 0, match.start(2)) + 1}"
        marks = tuple(Mark(*each) for each in MARK.findall(match[1]))
        assert len(marks) == match[1].count("\n"), f"{where}: a mark is malformed"
        adjacent = bool(found) and found[-1].is_shell and not text[end : match.start()].strip()
        found.append(Block(where, match[2], match[3], marks, adjacent))
        end = match.end()
    return found


def prose(page: str) -> str:
    return BLOCK.sub("", (ROOT / page).read_text())


def harness_arguments(command: str) -> list[str]:
    """Return the arguments of the `harness` call in a command, or none if there is no call."""
    call = re.search(r"(?:^|[ /(])harness ([a-z]+\b(?:[^)']|'[^']*')*)", command)
    return shlex.split(call[1].partition(" > ")[0]) if call else []


def missing_line(sample: str, output: str, varies: str = "") -> str | None:
    """Return the first line of documented output that is missing or out of order.

    Padding is ignored, because the widths of columns depend on their content.
    """
    printed = iter(output.splitlines())
    for line in sample.splitlines():
        if line.strip() in ("", "…"):
            continue
        shown = " ".join(line.split())
        if varies == "wording varies":
            shown = re.sub(r"(\w*\d|:).*", "…", shown)
        pattern = ".*".join(re.escape(part) for part in re.split(" ?… ?", shown))
        if varies:
            pattern = re.sub(r"\d+(?:,\d{3}(?!\d))*(\\\.\d+)*", _number_pattern, pattern)
            pattern = re.sub(r"s(?=;|$)", "s?", pattern)  # a count of 1 has no plural
        if not any(re.fullmatch(pattern, " ".join(each.split())) for each in printed):
            return line
    return None


def _number_pattern(number: re.Match[str]) -> str:
    """Return a regex for numbers like this one. A nonzero integer never matches 0.

    A page that shows data loss must not be satisfied by output that reports a loss of 0.
    """
    if number[1]:
        return r"[\d.]+"
    return "0" if number[0] == "0" else r"[1-9]\d*(?:,\d{3})*"

"""Runs the README's SET/WAIT/GET example, and saves its report's diagram as the README's picture.

    python docs/scripts/report_picture.py

It needs a redis-server and x86-64 Linux. The run is simulated, so the same server binary gives the
same picture.
"""

import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from anomalies import PICTURE_CSS_RULE

from harness.report.template import TEMPLATES, VIEWER

ROOT = Path(__file__).resolve().parents[2]
PICTURE = ROOT / "docs/images/report.svg"
MARGIN = 16  # px

# The README's only simulated run with a write concern.
COMMAND = re.compile(r"^harness (run .*--env simulated .*--write-concern .*)$", re.MULTILINE)
# The horizontal layout of a counterexample, with the width that it needs in hundreds of px.
DIAGRAM = re.compile(
    r'<div class="picture from-(?P<width>\d+)">'
    r'(?P<svg><svg class="across"[^>]* height="(?P<height>\d+)".*?</svg>)<svg class="down"',
    re.DOTALL,
)


def run_readme_example() -> str:
    """Run the README's commands, and return the HTML of the minimized run's report."""
    (arguments,) = COMMAND.findall((ROOT / "README.md").read_text(encoding="utf-8"))
    with tempfile.TemporaryDirectory() as results:
        command = [sys.executable, "-m", "harness", *shlex.split(arguments), "--results", results]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        if done.returncode != 1:
            sys.exit(f"The run did not fail:\n{done.stdout}{done.stderr}")
        shrink = [*command[:3], "shrink", f"{results}/latest", "--results", results]
        subprocess.run(shrink, capture_output=True, check=True)
        return Path(results, "latest/report.html").read_text(encoding="utf-8")


def standalone_svg(report: str) -> str:
    """Return the report's first counterexample as an SVG file, with its styles and a background."""
    diagram = DIAGRAM.search(report)
    if diagram is None:
        sys.exit("The report has no diagram of a counterexample.")
    width, height = 100 * int(diagram["width"]), int(diagram["height"])
    outer_width, outer_height = width + 2 * MARGIN, height + 2 * MARGIN
    css = "".join(file.read_text() for file in (TEMPLATES / "page.css", VIEWER / "witness.css"))
    # Each bar links to the report's table of operations, which the file does not have.
    without_links = re.sub(r' href="[^"]*"', "", diagram["svg"])
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" class="picture" '
        f'viewBox="0 0 {outer_width} {outer_height}" width="{outer_width}" height="{outer_height}">'
        f"<style>{''.join(PICTURE_CSS_RULE.findall(css))} .picture {{ margin: 0; }}</style>"
        f'<rect width="100%" height="100%" rx="8" style="fill: var(--card)"/>'
        f'<svg x="{MARGIN}" y="{MARGIN}" width="{width}" height="{height}">{without_links}</svg>'
        f"</svg>\n"
    )


if __name__ == "__main__":
    PICTURE.write_text(standalone_svg(run_readme_example()), encoding="utf-8")

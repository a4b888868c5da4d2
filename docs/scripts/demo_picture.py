"""Runs the first half of `harness demo` and draws it as the README's picture.

    python docs/scripts/demo_picture.py

It needs a redis-server. `tests/redis/test_demo.py` fails if docs/images/demo.svg is out of date.
"""

import sys
import tempfile
from pathlib import Path

from harness.redis.demo import DEMO_RUNS
from harness.redis.demo.drawing import standalone_svg
from harness.redis.demo.outcome import execute_demo_run, panels_of
from harness.results import plan_run


def main() -> None:
    with tempfile.TemporaryDirectory() as results:
        outcomes = [
            execute_demo_run(s, s.spec(), plan_run(Path(results), s.name)) for s in DEMO_RUNS[:2]
        ]
    panels = panels_of(outcomes)
    for panel in panels:
        if not panel.as_expected:
            sys.exit(f"docs/images/demo.svg was not changed. {panel.title}: {panel.conclusion}")
    picture = Path(__file__).resolve().parents[1] / "images/demo.svg"
    picture.write_text(standalone_svg(panels), encoding="utf-8")


if __name__ == "__main__":
    main()

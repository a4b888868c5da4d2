"""Entry points of the `harness` command and the pytest plugin.

If the user's folder comes first on the search path, as with `python -m pytest` or `PYTHONPATH=.`, a
`harness.py` in that folder shadows the package `harness`. The entry points therefore live under the
name of the distribution, which is unlikely to be shadowed.
"""

import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec
from pathlib import Path


def main() -> None:
    """Run the command line of the `harness` package that is installed in the same directory."""
    # Load the package by its location, so that a user's `harness.py` cannot shadow it.
    spec = PathFinder.find_spec("harness", [str(Path(__file__).resolve().parents[1])])
    assert spec is not None
    assert spec.loader is not None
    sys.modules["harness"] = module = module_from_spec(spec)
    spec.loader.exec_module(module)

    from harness.__main__ import main

    main()

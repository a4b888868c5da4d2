"""A pytest plugin that lets the nightly run add only further cases of the functions that CI runs.

Without this rule, `soak` is the easiest remedy for a slow test, and its feature then breaks
unnoticed. `tests/nightly_only.toml` lists the exceptions.
"""

import functools
import tomllib

import pytest

LIST = "tests/nightly_only.toml"


@functools.cache
def listed_functions(root):
    return tomllib.loads((root / LIST).read_text())


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(collector, name):
    """Check all cases of one function, before the command line selects among them."""
    cases = yield
    if cases and isinstance(cases, list):
        function = f"{collector.nodeid}::{name}"
        runs_in_ci = any(not case.get_closest_marker("soak") for case in cases)
        is_listed = function in listed_functions(collector.config.rootpath)
        if runs_in_ci and is_listed:
            raise collector.CollectError(f"CI runs {function}: remove it from {LIST}")
        if not runs_in_ci and not is_listed:
            raise collector.CollectError(
                f"CI runs no case of {function}: add a short case without the marker `soak`, or "
                f"give the reason in {LIST}"
            )
    return cases

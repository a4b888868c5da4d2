"""Fails any node test that leaves an exception unretrieved."""

from __future__ import annotations

from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def _no_error_is_dropped(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    """A real process would print a traceback for each error that nobody took, which a run counts as
    an alarm."""
    yield
    left = [r.getMessage() for r in caplog.get_records("call") if "never retrieved" in r.message]
    assert not left, left[0]

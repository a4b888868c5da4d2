"""Fails any node test that leaves an exception unretrieved."""

from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def _no_error_is_dropped(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    """Fail the test if asyncio logged an exception that was never retrieved.

    A real node would print a traceback for such an exception, and a run treats a traceback in a log
    as a crash.
    """
    yield
    unretrieved = [
        r.getMessage() for r in caplog.get_records("call") if "never retrieved" in r.message
    ]
    assert not unretrieved, unretrieved[0]

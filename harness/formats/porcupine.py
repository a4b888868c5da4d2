"""The test data of Porcupine: Jepsen's logs of etcd, and the EDN of a key-value store.

In the logs nil is a value, the initial one of the register. In the EDN, operations are `get`, `put`
and `append` with a :key; values become [key, value].
"""

from __future__ import annotations

from pathlib import Path

from harness.formats.jepsen import edn_source
from harness.formats.jepsen_logs import read_logged
from harness.formats.layout import Reading
from harness.formats.records import read_records
from harness.history import History


def read_log(path: Path) -> History:
    """Read lines such as `INFO jepsen.util - 3 :invoke :read nil`; others are ignored, as is the
    nemesis. Raises `HistoryError`."""
    return read_logged(path, Reading()).history


def read_kv(path: Path) -> History:
    """Read lines of EDN maps with a :key. Raises `HistoryError`."""
    return read_records([edn_source(path)], Reading(nil_is_a_value=True)).history

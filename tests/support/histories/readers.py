"""Reads a history in a known format with the full parser."""

from pathlib import Path

from harness.formats.jepsen import edn_source, json_source
from harness.formats.jepsen_logs import read_jepsen_log
from harness.formats.layout import ReaderOptions
from harness.formats.records import read_records
from harness.history import History


def read_edn(path: Path, *, nil_is_a_value: bool = False, independent: bool = False) -> History:
    """Read a history in EDN. Raises `HistoryError`.

    Args:
        independent: Whether values are [key, value] pairs.
    """
    return read_records([edn_source(path)], ReaderOptions(nil_is_a_value, independent)).history


def read_json(path: Path, *, nil_is_a_value: bool = False, independent: bool = False) -> History:
    """Read a history in JSON. Raises `HistoryError`.

    Args:
        independent: Whether values are [key, value] pairs.
    """
    return read_records([json_source(path)], ReaderOptions(nil_is_a_value, independent)).history


def read_log(path: Path) -> History:
    """Read Porcupine's etcd logs, with lines such as `INFO jepsen.util - 3 :invoke :read nil`.

    Other lines and the nemesis are ignored. Raises `HistoryError`.
    """
    return read_jepsen_log(path, ReaderOptions()).history

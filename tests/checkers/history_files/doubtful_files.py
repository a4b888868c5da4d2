"""Writes small history files, and checks them as small and as large files."""

import csv
import io
import json

import pytest

from harness.checkers.history_files import check as file_check
from harness.checkers.history_files import loading
from harness.cli import run_command
from harness.formats import edn


@pytest.fixture(params=["small", "large"])
def run(request, tmp_path, monkeypatch, capsys):
    """Check a text, also on the paths of large files. Return the exit code and the message."""
    if request.param == "large":
        monkeypatch.setattr(loading, "MIN_SCANNED_RECORD_BYTES", 0)
        monkeypatch.setattr(file_check, "MIN_STRICT_FIRST_BYTES", 0)

    def run(suffix, text, *flags, model="cas-register"):
        path = tmp_path / f"h.{suffix}"
        path.write_text(text)
        code = run_command(["check", "--model", model, *flags, str(path)])
        return code, capsys.readouterr().out

    return run


def text_of(suffix, records):
    if suffix == "csv":
        text = io.StringIO()
        writer = csv.DictWriter(text, [*{name: 0 for each in records for name in each}])
        writer.writeheader()
        writer.writerows(records)
        return text.getvalue()
    if suffix == "edn":
        lines = (" ".join(f":{k} {edn.write(v)}" for k, v in each.items()) for each in records)
        return "".join(f"{{{line}}}\n" for line in lines)
    if suffix == "log":
        return "".join(
            f"INFO [main] jepsen.util: {each['time'] or ''} {each['process']}\t:{each['type']}\t"
            f":{each['f']}\t{edn.write(each['value'])}\n"
            for each in records
        )
    return "".join(json.dumps(each) + "\n" for each in records)


def table(header, *rows):
    return "".join(f"{line}\n" for line in (header, *rows))

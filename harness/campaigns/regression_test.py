"""Writes the pytest file that fails for as long as a run's violation occurs."""

import json
import os
import shlex
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from harness.campaigns.server_fingerprint import server_fingerprint
from harness.judging.checked_run import CheckedRun
from harness.judging.headline import violation_headline
from harness.judging.violations import Violation
from harness.results import write_whole
from harness.results.runs import OWN_FILES

_SUFFIXES: Final = {"plan": ".json", "config": ".conf", "sentinel_config": ".sentinel"}
_LINE_CHARS: Final = 99


def write_regression_test(
    folder: Path, name: str, checked: CheckedRun, violation: Violation | None
) -> None:
    """Write `name`.py, and beside it the plan and the configuration that the test reads.

    Without a `violation`, as for a failed application, the test requires the run to pass.
    """
    record, results = checked.record, checked.results
    options = _options_of(record.command)
    files = dict(record.target.config_files)
    if record.minimized:
        files["plan"] = (checked.run.path / OWN_FILES["plan"]).read_text(encoding="utf-8")
    for field, text in files.items():
        write_whole(folder / f"{name}{_SUFFIXES[field]}", text)
        options[field] = f'Path(__file__).with_suffix("{_SUFFIXES[field]}")'
    faults = results.tested.faults if results.tested else {}
    regression: dict[str, object] = {}
    notes = [f"{results.headline or results.why}.", "The test repeats that run, which must pass."]
    if violation is not None:
        effective = [kind for kind, each in faults.items() if each.effective]
        regression = {"check": violation.claim, "violation": violation.id, "faults": effective}
        notes = [
            f"{violation_headline(violation, checked.recorded)}.",
            "The test repeats that run. It passes if the faults take effect and this violation is "
            "absent. It is skipped if that is no evidence of a fix.",
        ]
    if regression and (binary := record.spec.binary) and "=" not in binary:
        options["binary"] = _python_literal(os.path.basename(binary))
        regression["run"] = os.path.relpath(checked.run.path, folder)
    if record.target.binary:
        regression |= {"server": record.target.version} if regression else {}
        notes.append(
            f"The failure occurred on {record.target.version}. To test another server, set "
            "`binary` to its path."
        )
    if regression:
        regression["fingerprint"] = server_fingerprint(record, record.target.config_files)
        entries = (f'"{k}": {json.dumps(v, ensure_ascii=False)},' for k, v in regression.items())
        options["regression"] = "\n        ".join(["{", *entries]) + "\n    }"
    text = "\n\n".join(textwrap.fill(each, _LINE_CHARS) for each in notes)
    lines = [
        '"""' + text.replace("\\", "/").replace('"', "'"),
        '"""',
        "",
        *(["from pathlib import Path", ""] if files else []),
        "import pytest",
        "",
        "",
        "@pytest.mark.harness(",
        *(f"    {option}={value}," for option, value in options.items()),
        ")",
        f"def {name}():",
        "    pass  # the marker above runs the test and checks its result",
        "",
    ]
    write_whole(folder / f"{name}.py", "\n".join(lines))


def _options_of(command: str) -> dict[str, str]:
    """Return the options of a `harness run` command, as Python expressions by keyword."""
    values_by_option: dict[str, list[object]] = {}
    for arg in shlex.split(command)[2:]:
        if arg.startswith("--"):
            values = values_by_option.setdefault(arg.removeprefix("--").replace("-", "_"), [])
            values.append(True)
        else:  # an option may take two arguments
            values[-1] = arg if values[-1] is True else (values[-1], arg)
    return {option: _option_expression(values) for option, values in values_by_option.items()}


def _option_expression(values: Sequence[object]) -> str:
    """Return the values of an option as a Python expression."""
    if len(values) > 1 or isinstance(values[0], tuple):
        return f"[{', '.join(map(_python_literal, values))}]"
    return _python_literal(values[0])


def _python_literal(value: object) -> str:
    if isinstance(value, tuple):
        return f"({', '.join(map(_python_literal, value))})"
    return json.dumps(value, ensure_ascii=False) if isinstance(value, str) else repr(value)

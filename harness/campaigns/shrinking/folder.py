"""Completes the folder of a minimized run, so that it can be sent to someone else."""

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from harness import pipeline
from harness.campaigns.leading import lead_with, with_spec
from harness.campaigns.regression_test import write_regression_test
from harness.campaigns.shrinking.candidates import Candidate
from harness.history.record import FORMAT
from harness.history.schema.requirements import AppliedRule
from harness.judging.checked_run import CheckedRun
from harness.judging.violations import Violation
from harness.report.reproduction import reproduction_page
from harness.results import Run, write_json, write_whole
from harness.results.runs import OWN_FILES


def complete_folder(
    run: Run,
    candidate: Candidate,
    violation_in: Callable[[CheckedRun], Violation | None],
    inputs: Path,
) -> tuple[CheckedRun, Violation | None]:
    """Add the inputs, the verdict, the pages and the regression test to an executed run.

    Returns the checked run, and the violation that `violation_in` finds in it.

    Args:
        inputs: The temporary folder from which the run has read its configuration.
    """
    write_whole(run.test, run.test.read_text(encoding="utf-8").replace(f"{inputs}/", ""))
    plan = {"format": FORMAT, "plan": candidate.faults, "operations": candidate.operations}
    write_json(run.path / OWN_FILES["plan"], plan)
    record = run.read_record()
    for field, text in record.target.config_files.items():
        write_whole(run.path / OWN_FILES[field], text)
    own = {field: OWN_FILES[field] for field in ("plan", *record.target.config_files)}
    spec = replace(candidate.spec, **own)
    run.write_record(replace(with_spec(record, spec), minimized=True, applied=AppliedRule()))
    checked = pipeline.judge(run)
    violation = violation_in(checked)
    if violation is not None:
        checked = lead_with(checked, violation.as_leading())
        page = reproduction_page(checked, violation)
        write_whole(run.reproduction, page)
        # pytest cannot collect two files of the same name.
        name = "_".join(filter(str.isalnum, (*violation.id.split("-"), run.path.name[:15])))
        write_regression_test(run.path, f"test_{name}", checked, violation)
    pipeline.report(checked)  # last, because it links to those files
    run.link_latest()
    return checked, violation

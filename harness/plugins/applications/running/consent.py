"""Protects existing data from the faults that are requested while a database runs."""

from harness.errors import DataAtRisk
from harness.nemesis.protocol import Arguments, Fault
from harness.running.context import RunContext
from harness.running.execution.consent import (
    describe_risks,
    fault_risk,
    fault_risks,
    has_consent,
    inspect_data,
    may_hold_data,
    possible_faults,
    require_consent,
    save_as_precaution,
)


async def protect_from_requests(run: RunContext) -> None:
    """Like `protect_existing_data`, for servers without a workload, whose faults come on request.

    Only the user's fault commands are certain to be requested. The other faults are refused one by
    one, through `RunContext.permit_fault`. Raises `DataAtRisk`.
    """
    faults = possible_faults(run)
    if not may_hold_data(run) or (data := await inspect_data(run, faults)) is None:
        return
    commands = [fault for fault in faults if fault.name in run.spec.fault_commands]
    await require_consent(run, fault_risks(run, data, commands))
    await save_as_precaution(run, faults)

    def permit(fault: Fault, arguments: Arguments) -> None:
        if (risk := fault_risk(run, data, fault, arguments)) is None:
            return
        if not has_consent(run):
            raise DataAtRisk(
                f"refused the fault {fault.name}, because {describe_risks([risk])}; "
                f"{', '.join(risk.remedies)}, or start again with --disposable if the data may be "
                "lost"
            )
        run.accepted_risk = run.accepted_risk or describe_risks([risk])

    run.permit_fault = permit

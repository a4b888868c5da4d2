"""Counts the errors of a --driver program, so that they are not attributed to the database."""

from typing import NamedTuple

from harness.account.faults import Faults
from harness.history.operations import DRIVER_FAILED, DRIVER_TIMED_OUT
from harness.history.recorded import Recorded
from harness.wording.sentences import format_count


class DriverErrors(NamedTuple):
    """The numbers of requests that got no usable reply from the driver program.

    Attributes:
        failed: The program exited or violated its protocol.
        unanswered: The program did not reply in time.
        outside_faults: The unanswered requests that overlap no fault.
    """

    failed: int
    unanswered: int
    outside_faults: int

    @property
    def may_explain_outages(self) -> bool:
        """Whether the program failed, or most of its unanswered requests overlap no fault.

        A correct program also waits for the database during a fault, and briefly afterwards.
        """
        return self.failed > 0 or self.outside_faults > self.unanswered / 2

    def warnings(self) -> list[str]:
        """Return the warning about unanswered requests, if any. `Coverage` reports failures."""
        if not self.unanswered:
            return []
        total = f"the driver program left {format_count(self.unanswered, 'request')} unanswered"
        if not self.outside_faults:
            return [f"{total} during faults, and none at other times"]
        return [
            f"{total}, {self.outside_faults:,} outside any fault: it hung, or waited for the "
            "database longer than --timeout; see logs/driver.log"
        ]


def count_driver_errors(recorded: Recorded) -> DriverErrors:
    """Count the driver program's errors in a history, including those of the request `open`."""
    failed, unanswered = 0, []
    for pair in recorded.table.with_error(lambda e: DRIVER_FAILED in e or DRIVER_TIMED_OUT in e):
        if pair.done is not None and pair.done.error:
            error = pair.done.error.removeprefix("connect: ")
            failed += error.startswith(DRIVER_FAILED)
            if error.startswith(DRIVER_TIMED_OUT):
                unanswered.append((pair.invoke.time, pair.done.time))
    periods = Faults.of(recorded).fault_free_periods()
    outside_faults = sum(
        any(start <= sent and timed_out <= end for start, end in periods)
        for sent, timed_out in unanswered
    )
    return DriverErrors(failed, len(unanswered), outside_faults)

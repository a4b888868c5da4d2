"""The remedies, caveats, next steps and terminal lines of an application or a client library."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from harness.account.faults import Faults
from harness.checkers.scope import omitted_operations
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import EXIT_CODE_CHECK, TIME_TO_RECOVER, Results, Verdict
from harness.plugins.applications.report.sections import complete, sections
from harness.report.data import Document, OwnSections
from harness.verdicts import FAILED
from harness.wording.advice import Advice, suggest
from harness.wording.check_reasons import reason_of
from harness.wording.runs import Caveats, TerminalLines, Wording

WRITE_COVERAGE: Final = "judged-keys"


class ApplicationWording(Wording):
    """Words a recorded run. The harness sets the load of a driver, but not of an application."""

    def workload(self) -> str:
        through = "" if self.spec.driver is None else f" through {self.spec.driver}"
        return super().workload() + through

    def run_longer(self) -> str:
        if self.spec.driver:
            return super().run_longer()
        is_repeated = self.spec.repeat_s is not None
        return "increase --for" if is_repeated else "keep the application running longer"

    def more_load(self) -> str:
        return (
            super().more_load() if self.spec.driver else "make the application send more commands"
        )

    def less_load(self) -> str:
        return (
            super().less_load() if self.spec.driver else "make the application send fewer commands"
        )

    def accept_loss(self) -> str:
        confirm = (
            "" if self.spec.driver else "send WAIT after each write and pass --write-concern, or "
        )
        return (
            f"{confirm}pass --may-lose or --max-loss to tolerate a limited loss; see "
            "docs/guides/red-to-green.md"
        )

    def caveats(self, recorded: Recorded) -> Caveats:
        return Caveats([*_unsplit_application(recorded)], [*_unstored_operations(recorded)])

    def check_caveats(self, checks: Mapping[str, Verdict]) -> Sequence[str]:
        return checks["kept-writes"].evidence.get("warnings", []) if "kept-writes" in checks else []

    def figure(self, check_id: str, check: Verdict) -> str | None:
        return _FIGURES[check_id](check) if check_id in _FIGURES else None

    def loss_advice(self, record: RunRecord, results: Results) -> Iterator[Advice]:
        """Yield the options that accept an application's lost writes, if the design allows them."""
        kept = results.claims.get("kept-writes")
        if kept is None or kept.valid is not False or not results.is_expected:
            return
        spec = record.spec
        ways = [f"list {'more ' if spec.may_lose else ''}expendable keys with --may-lose"]
        if not spec.driver and spec.write_concern == "none":
            ways.insert(0, "confirm important writes with WAIT and pass --write-concern")
        if spec.max_loss_s is None:
            ways.append("limit the loss window with --max-loss")
        listed = ", or ".join(filter(None, [", ".join(ways[:-1]), ways[-1]]))
        yield Advice(
            text=f"Declare the loss that you accept: {listed}. See docs/guides/red-to-green.md."
        )

    def own_advice(self, record: RunRecord, results: Results) -> Iterator[Advice]:
        """Yield the next steps for an application that did not pass."""
        application = results.application
        if application is None or application.valid is True:
            return
        if record.spec.application is not None:
            yield Advice(
                text="Read the application's output.", command="cat FOLDER/logs/application.log"
            )
        own = {name for name in application.checks if results.claims[name].of_application}
        if own and own.isdisjoint(results.required_checks):
            text = f"Let the {application.subject}'s result decide the exit code too."
            yield from suggest(record, text, application_must_pass=True)

    def complete(self, report: Document, results: Results, /) -> Document:
        return complete(report, results)

    def sections(self, report: Document, /) -> OwnSections:
        return sections(report)

    def terminal_lines(self, results: Results) -> TerminalLines:
        program, checks = self.spec.application, results.gated_claims
        exit_lines = []
        if program is not None and EXIT_CODE_CHECK in checks:
            exit_lines = [f"{program}: {reason_of(results.claims[EXIT_CODE_CHECK])}"]
        recovery = checks.get(TIME_TO_RECOVER)
        has_outage = recovery is not None and recovery.evidence.get("longest_s")
        return TerminalLines(
            rows=[("program", exit_lines, None)],
            replaced_checks=[EXIT_CODE_CHECK] if exit_lines else [],
            notable_checks=[TIME_TO_RECOVER] if has_outage else [],
            gaps=_unchecked_traffic(checks),
            notes=_exit_code_notes(results),
        )


def _unsplit_application(recorded: Recorded) -> Iterator[str]:
    """Yield a caveat if partitions split the servers, but none could split the application."""
    details = [each.details for each in Faults.of(recorded)]
    reasons = {each["unsplit"] for each in details if "unsplit" in each}
    if not reasons or any("sides" in each for each in details):
        return
    start = "no partition put the application's processes on both sides, because"
    if "one-process" in reasons:
        yield (
            f"{start} only one independent process was connected; to run two copies, as a lock "
            "needs, pass --application \"sh -c 'app & app & wait'\""
        )
    else:
        yield (
            f"{start} the harness could not tell them apart; to split them, start them with "
            "--application on Linux, outside containers"
        )


def _unstored_operations(recorded: Recorded) -> Iterator[str]:
    if omitted := sum(omitted_operations(recorded).values()):
        yield (
            f"{omitted:,} operations were checked but not stored, so the report's timeline and "
            "plots show a sample, and a pipeline that the server reordered across keys can go "
            "unnoticed; pass --keep-values to store all"
        )


def _unchecked_traffic(checks: Mapping[str, Verdict]) -> dict[str, str]:
    """Describe the writes and features of an application that a pass does not cover, if any."""
    check = checks.get(WRITE_COVERAGE)
    if check is None:
        return {}
    has_gaps = check.evidence.get("not_checked") or check.evidence.get("unchecked_writes")
    return {WRITE_COVERAGE: check.why} if has_gaps else {}


def _exit_code_notes(results: Results) -> list[str]:
    """Return a note if the application failed without an effect on the exit code."""
    application = results.application
    failed = any(each.of_application and each.valid is False for each in results.claims.values())
    if application is None or not failed or results.gate or results.application_exit_code == FAILED:
        return []
    return [
        f"the {application.subject}'s failure rests on a deadline or an inference, so it affects "
        "the exit code only with --application-must-pass"
    ]


def _interruptions(check: Verdict) -> str:
    waits = [each["waited_s"] for each in check.evidence["interruptions"]]
    return f"a connection could not write for up to {max(waits):.1f} s" if waits else check.why


def _other_clients(check: Verdict) -> str:
    has_readers = check.evidence.get("readers")
    return "other programs bypassed the proxy, but only to read" if has_readers else check.why


def _session_state(check: Verdict) -> str:
    """Name the examined state, because a connection has other state too, such as its name."""
    if check.evidence.get("possible"):
        return "a reconnection may have lost session state"
    return f"no loss of {check.evidence['examined']} was seen"


_FIGURES: Final[Mapping[str, Callable[[Verdict], str]]] = {
    TIME_TO_RECOVER: lambda check: check.why.partition("; ")[0],
    "interrupted": _interruptions,
    "others": _other_clients,
    "session-state": _session_state,
}

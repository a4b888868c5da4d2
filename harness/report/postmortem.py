"""Adds to a story the files that its power failures damaged, and the errors that followed.

The result is stored in results.json, from which the terminal and the page both show it. It lists
what was recorded, and calls no file the cause: a correct server also loses unsynced data.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby, islice
from pathlib import Path
from typing import Final

from harness.account.faults import Faults
from harness.account.file_damage import damaging_power_failures, files_damaged_by, has_lost_data
from harness.account.service_end import stopped_by
from harness.history.event_types.damaged_files import FileDamaged
from harness.history.event_types.log_positions import LogPositions
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded
from harness.history.schema.postmortem import Aftermath, NodeFinding
from harness.history.server_logs.crash_reports import MAX_LINE_CHARS
from harness.history.server_logs.new_errors import NewError, first_new_error
from harness.judging.story import Kind, Part, Story
from harness.results.disk_evidence import DISKS, kept_folders
from harness.wording.file_damage import describe_damage
from harness.wording.sentences import format_count

MAX_FAULTS: Final = 4
MAX_FILES_PER_NODE: Final = 3  # of one power failure
MAX_NODES: Final = 5  # of one power failure, and of the quoted logs


def postmortem_of(story: Story, recorded: Recorded, folder: Path | None) -> tuple[Aftermath, ...]:
    """Return the aftermath of a story's power failures, and of the faults that ended service.

    Without the run's `folder`, there are no logs and no copies.
    """
    events = [each for each in story.of_kind(Kind.FAULT) if each.fault is not None]
    times = {each.fault.number: each.time for each in events if each.fault}
    origins = story.origins.faults if story.origins.is_final else []
    is_measured = any(each.part is Part.CAUSE for each in story.events)
    faults = [
        each.fault
        for each in events
        if each.fault and (each.fault.facts.has("cuts-power") or each.fault in origins)
    ]
    # Faults that damaged nothing, and those that merely followed, are the first to be left out.
    faults.sort(key=lambda f: (f not in story.origins.faults, not files_damaged_by(f, recorded)))
    faults = sorted(faults[:MAX_FAULTS], key=lambda each: each.began)
    errors = [*_new_errors(story, origins or faults, recorded, folder)] if folder else []
    kept = kept_folders(folder) if folder else []
    damaging = [each for each in faults if files_damaged_by(each, recorded) or has_lost_data(each)]
    is_loss = not story.origins.is_final and bool(story.of_kind(Kind.OPERATION))
    aftermaths = []
    for fault in faults:
        files = files_damaged_by(fault, recorded)
        findings = [*_file_findings(files, is_loss), *(each for f, each in errors if f == fault)]
        if findings or fault.facts.has("cuts-power"):
            heading = _heading(fault, times[fault.number], files)
            if fault in damaging and damaging[1:] and not is_measured:
                heading += " (a candidate for the cause)"
            copies = dict.fromkeys(each.copies for each in files if each.copies in kept)
            aftermaths.append(
                Aftermath(heading=heading, findings=tuple(findings), copies=(*copies,)[:MAX_NODES])
            )
    if aftermaths and (others := [f for f in damaging_power_failures(recorded) if f not in faults]):
        heading = f"{format_count(len(others), 'other power failure')} damaged files"
        are_kept = any(
            each.copies in kept for f in others for each in files_damaged_by(f, recorded)
        )
        aftermaths.append(Aftermath(heading=heading + (f"; see {DISKS}/" if are_kept else "")))
    return tuple(aftermaths)


def _heading(fault: FaultSpan, time: int, files: Sequence[FileDamaged]) -> str:
    at = f"at {time / 1e9:.3f} s"
    if not fault.facts.has("cuts-power"):
        return f"After {fault.label} {at}"
    if files:
        count = len(files) + sum(each.omitted for each in files)
        outcome = f"damaged {format_count(count, 'file')}"
    elif (lost := has_lost_data(fault)) is None:
        outcome = "may have damaged files that the run did not record"
    else:
        outcome = "discarded unsynced data, in files that the run did not record" if lost else ""
    return f"The power failure {at} {outcome or 'damaged no file'}"


def _file_findings(files: Sequence[FileDamaged], is_loss: bool) -> Iterator[NodeFinding]:
    """Yield the first files of each node. Nodes that omitted a call precede the others."""
    by_node = groupby(sorted(files, key=lambda each: each.node), key=lambda each: each.node)
    groups = sorted(([*own] for _, own in by_node), key=lambda own: not own[0].shows_omission)
    for own in groups[:MAX_NODES]:
        for each in own[:MAX_FILES_PER_NODE]:
            text = describe_damage(each, is_loss=is_loss)
            yield NodeFinding(node=each.node, subject=each.file, text=text)
        if rest := len(own[MAX_FILES_PER_NODE:]) + sum(each.omitted for each in own):
            yield NodeFinding(node=own[0].node, subject="…", text=format_count(rest, "more file"))
    if others := groups[MAX_NODES:]:
        yield NodeFinding(node="…", subject="", text=format_count(len(others), "more node"))


def _new_errors(
    story: Story, faults: Sequence[FaultSpan], recorded: Recorded, folder: Path
) -> Iterator[tuple[FaultSpan, NodeFinding]]:
    """Yield each process's first new error, with the fault that it follows."""
    positions = next((each.what for each in recorded.events.of(LogPositions)), None)
    if positions is None:
        return
    found, kills = 0, Faults.of(recorded).effective().tagged("kills")
    for path in sorted(folder.glob("logs/*/*.log")):
        node = path.stem
        last_lines = {e.lines for e in positions.exits if e.process == node and e.unexpected}
        # The fault that a node did not survive matters most. Otherwise the latest fault does,
        # because the errors after a fault that the database survived were evidently harmless.
        own = [e.fault for e in story.origins.of_nodes if e.node == node and e.fault in faults]
        for fault in [*own, *(each for each in reversed(faults) if each not in own)]:
            if (position := _position(node, fault, positions)) is None:
                continue
            # What follows the next kill or power failure must not be attributed to this fault.
            ends = (_position(node, each, positions) for each in kills if each.began > fault.began)
            end = next((each for each in ends if each is not None), None)
            if error := first_new_error(islice(_lines_of(path), end), position, last_lines):
                text = _describe_error(error, path.relative_to(folder).as_posix())
                yield fault, NodeFinding(node=node, subject="logged", text=text)
                found += 1
                break
        if found == MAX_NODES:
            return


def _position(node: str, fault: FaultSpan, positions: LogPositions) -> int | None:
    """Return how many lines a process had logged when a fault took effect, if that is known."""
    kills = (
        each.lines
        for each in positions.exits
        if each.process == node and not each.unexpected
        if fault.began <= each.time <= max(stopped_by(fault), fault.healing or 0)
    )
    before = dict(positions.faults).get(-1 if fault.number is None else fault.number, {}).get(node)
    return next(kills, before) if node in fault.victims else before


def _lines_of(path: Path) -> Iterator[str]:
    """Yield the beginning of each line, in constant memory. An unreadable file has no lines."""
    try:
        with path.open("rb") as file:
            while line := file.readline(MAX_LINE_CHARS):
                yield line.decode(errors="replace")
                while line and not line.endswith(b"\n"):
                    line = file.readline(1 << 16)
    except OSError:
        return


def _describe_error(error: NewError, log: str) -> str:
    quote = " with ".join(f'"{each}"' for each in (error.message, error.exception) if each)
    passed_over = " after connection errors" if error.follows_connection_errors else ""
    notes = [
        f"first new {'warning' if error.is_warning else 'error'}{passed_over}",
        f"{error.occurrences:,} times" if error.occurrences > 1 else "",
        f"{log}:{error.line}",
    ]
    return f"{quote} ({'; '.join(filter(None, notes))})"

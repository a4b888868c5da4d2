"""Parses a multi-connection scenario from a compact notation."""

import re
from typing import Any

import msgspec

from harness.history import Op
from harness.plugins.fuzzers.dialogues.history import HANG_UP, Step, StepResult, Transcript
from tests.support.history_builders import MS

BEGIN, DURATION = 1000 * MS, 1000 * MS
_STEP = re.compile(r"(\w) (\d+)-(\d*) (.*?)(?: => (.*))?")


def parse_reply(text: str | None) -> Any:
    """Parse a reply in the notation of these tests.

    `!CODE` is an error, `:1` an integer, `[a,b]` an array, and `<a;b>` the replies of a
    transaction.
    """
    if text is None or text == "nil":
        return None
    if text[0] == "<":
        return {"of": [parse_reply(each) for each in text[1:-1].split(";")]}
    if text[0] == "[":
        return [parse_reply(each) for each in text[1:-1].split(",")]
    if text[0] == "!":
        return [["error", text[1:]]]
    return int(text[1:]) if text[0] == ":" else text


def scenario_operations(number: int, text: str, **more: Any) -> list[Op]:
    """Return the invocation and the completion of the scenario that `text` describes.

    Each line is `CONNECTION SENT-REPLIED COMMAND => REPLY`, with times in ms. For example: `a 0-1
    SET k 1 => OK`.
    """
    steps, step_results = [], []
    for line in text.strip().splitlines():
        name, sent, replied, command, reply = _STEP.fullmatch(line.strip()).groups()
        script = "declared" if command.startswith("EVAL ") else ""
        arguments = [command] if command == HANG_UP else command.removeprefix("EVAL ").split()
        steps.append(Step(name, [arguments], script=script))
        step_results.append(
            StepResult(
                int(sent) * 1000, int(replied) * 1000 if replied else None, parse_reply(reply)
            )
        )
    nodes = {step.line: "n1" for step in steps}
    transcript = Transcript(
        heard=step_results, nodes=nodes, began_ms=10**12, took=DURATION // 1000, **more
    )
    steps_json, transcript_json = (
        msgspec.json.decode(msgspec.json.encode(each)) for each in (steps, transcript)
    )
    return [
        Op(0, BEGIN, "invoke", number, "dialogue", [number, steps_json]),
        Op(0, BEGIN + DURATION, "ok", number, "dialogue", [number, transcript_json], node="n1"),
    ]

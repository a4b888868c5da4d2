"""Injection strings that reports must escape, and run files that contain them."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from hypothesis import strategies as st

# An injected script that runs sets `window.evil`. Injected markup that the browser parses creates
# an `x-evil` element.
MARKUP = (
    "<x-evil>",
    "</x-evil>",
    "<!--",
    "]]>",
    "<!--<script>",
    "</script><script>window.evil=1</script>",
    "<img src=x onerror=window.evil=1>",
    "</style></title></textarea><svg onload=window.evil=1>",
    '" onmouseover="window.evil=1" x="',
    "' onfocus='window.evil=1' autofocus='",
    "javascript:window.evil=1",
    "{{ 7 * 7 }}",
    "${window.evil=1}",
    "&lt;x-evil&gt;",
    "\\u003c",
)
CHARACTERS = (
    "\0", "\x1b[31m", "\r\n", "\t", "\x7f", "\x85", "\\", "'", '"', "`", "\u2028", "\u2029",
    "\u202e", "\u2066", "\u200f", "\ufeff", "\uffff", "e\u0301\u0302", "שלום", "مرحبا", "日本",
    "\N{WOMAN}\N{ZERO WIDTH JOINER}\N{GIRL}",
)  # fmt: skip
texts = st.lists(st.sampled_from(MARKUP + CHARACTERS), min_size=1, max_size=5).map("".join)


def inject_text(run: Path, to: Path, text: str) -> None:
    """Copy the files of a register run, inserting the text into its keys, values, node names and
    errors.
    """
    to.mkdir(parents=True)
    nodes = {f"n{i}": f"n{i}{text}" for i in range(1, 4)}

    def inject_into_node_names(name: str) -> str:
        return re.sub(r"\bn[1-3]\b", lambda found: nodes[found[0]], name)

    lines = (run / "history.jsonl").read_text().splitlines()
    record = _map_json(
        json.loads((run / "test.json").read_text()), inject_into_node_names, lambda number: number
    )
    record["prefix"] += text
    record["target"]["version"] += text
    (to / "test.json").write_text(json.dumps(record))
    with (to / "history.jsonl").open("w") as file:
        for line in lines:
            op = json.loads(line)
            if op["process"] == "nemesis":
                op = _map_json(op, inject_into_node_names, lambda number: number)
            else:
                key, value = op["value"]
                op["value"] = [
                    key,
                    _map_json(value, inject_into_node_names, lambda number: f"{number}{text}"),
                ]
                op |= {"node": inject_into_node_names(op["node"])} if "node" in op else {}
                op |= {"error": op["error"] + text} if "error" in op else {}
            file.write(json.dumps(op) + "\n")


def _map_json(data: Any, texts: Callable[[str], str], numbers: Callable[[int], Any]) -> Any:
    """Return JSON data with its strings, keys and numbers replaced."""
    if isinstance(data, dict):
        return {texts(name): _map_json(each, texts, numbers) for name, each in data.items()}
    if isinstance(data, list):
        return [_map_json(each, texts, numbers) for each in data]
    if isinstance(data, str):
        return texts(data)
    return numbers(data) if type(data) is int else data


def write_many_clients_run(run: Path, to: Path, clients: int, huge: str) -> None:
    """Write a register run in which each client performs one operation.

    All clients but the last write, and the middle client writes the value `huge`. The last client
    then reads the first client's value, which is a stale read.
    """
    to.mkdir(parents=True)
    (to / "test.json").write_bytes((run / "test.json").read_bytes())
    with (to / "history.jsonl").open("w") as file:
        for i in range(clients):
            f = "read" if i == clients - 1 else "write"
            value = 0 if f == "read" else huge if i == clients // 2 else i
            fields = {"process": i, "f": f}
            invoke = {"type": "invoke", **fields, "value": [0, None if f == "read" else value]}
            ok = {"type": "ok", **fields, "value": [0, value], "node": "n1", "role": "primary"}
            for at, op in enumerate((invoke, ok), 2 * i):
                file.write(json.dumps({"index": at, "time": at * 100_000, **op}) + "\n")

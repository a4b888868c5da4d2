"""Results on disk: the folder of one run (`runs`), and summaries of many runs (`listing`)."""

from harness.results.runs import (
    Run,
    find_run,
    history_hash,
    is_replaceable,
    plan_run,
    write_json,
    write_whole,
)

__all__ = [
    "Run",
    "find_run",
    "history_hash",
    "is_replaceable",
    "plan_run",
    "write_json",
    "write_whole",
]

"""Adds the entries of the plug-ins to checks.toml and table.toml.

A plug-in has files of the same names in its folder, which are read without importing it. Their
table `after` gives the position of an entry: the id of the entry that it follows in every list.
Without a position, an entry follows the previous entry of its file.
"""

from collections.abc import Callable, Mapping
from pathlib import Path

_FOLDER = Path(__file__).parent


def read_table(name: str) -> str:
    return (_FOLDER / name).read_text(encoding="utf-8")


def with_plugin_entries[T](
    own: Mapping[str, T], name: str, parse: Callable[[str], tuple[Mapping[str, str], dict[str, T]]]
) -> dict[str, T]:
    """Return the core's entries and those in each plug-in's file `name`, in order.

    Args:
        parse: Returns the table `after` and the entries of a file.
    """
    ids, entries = list(own), dict(own)
    for path in sorted(_FOLDER.with_name("plugins").glob(f"*/{name}")):
        after, added = parse(path.read_text(encoding="utf-8"))
        position = len(ids)
        for id in added:
            if id in entries:
                raise ValueError(f"{path} defines {id!r} again")
            position = ids.index(after[id]) + 1 if id in after else position
            ids.insert(position, id)
            position += 1
        entries |= added
    return {id: entries[id] for id in ids}

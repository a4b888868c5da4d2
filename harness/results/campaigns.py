"""Finds the matrix or hunt that a run belongs to, so that their pages can link to each other."""

from pathlib import Path
from typing import Final, NamedTuple

PAGE: Final = "index.html"
KINDS: Final = ("matrix", "hunt")  # the folder of each has a state file such as `hunt.json`
MAX_LEVELS: Final = 3  # the deepest run of a hunt is <group>/found/repeat


class Campaign(NamedTuple):
    """A matrix or a hunt, by its `kind`, and the folder that holds its runs and its page."""

    kind: str
    folder: Path

    @property
    def page(self) -> Path:
        return self.folder / PAGE


def campaign_at(folder: Path) -> Campaign | None:
    """Return the matrix or hunt whose own folder this is, if any."""
    kinds = (kind for kind in KINDS if (folder / f"{kind}.json").is_file())
    return next((Campaign(kind, folder) for kind in kinds), None)


def campaign_of(run_folder: Path) -> Campaign | None:
    """Return the matrix or hunt that made a run, if any."""
    parents = run_folder.resolve().parents[:MAX_LEVELS]
    return next(filter(None, map(campaign_at, parents)), None)

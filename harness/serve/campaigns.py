"""Lists the matrices and hunts of a results folder."""

import html
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from harness.results.campaigns import KINDS, MAX_LEVELS, Campaign, campaign_at
from harness.results.listing import Entry
from harness.serve.reports import HEAD_BYTES

_TITLE: Final = re.compile(r"<title>(.*?)</title>", re.DOTALL)


class ListedCampaign(NamedTuple):
    """A matrix or hunt in the list.

    Attributes:
        path: Its folder, relative to the results folder.
        title: The title of its page; empty until it has a page.
    """

    kind: str
    name: str
    path: str
    title: str


def campaigns_in(root: Path, runs: Sequence[Entry]) -> list[ListedCampaign]:
    """Return the matrices and hunts that made any of `runs`, and those that stored no run.

    The newest comes first, since their folders are named after the time.
    """
    above_runs = {parent for run in runs for parent in Path(run.path).parents[:MAX_LEVELS]}
    folders = {root, *(root / each for each in above_runs)}
    folders.update(each for kind in KINDS for each in root.glob(f"{kind}/*"))
    found = [
        ListedCampaign(each.kind, folder.name, str(folder.relative_to(root)), _title(each))
        for folder in folders
        if (each := campaign_at(folder)) and each.page.resolve().parent == folder
    ]
    return sorted(found, key=lambda each: (each.name, each.path), reverse=True)


def _title(campaign: Campaign) -> str:
    try:
        with campaign.page.open(encoding="utf-8", errors="replace") as file:
            found = _TITLE.search(file.read(HEAD_BYTES))
    except OSError:
        return ""
    return html.unescape(found[1]) if found else campaign.page.name

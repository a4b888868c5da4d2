"""Checks that the server expires the parts of a copied value, as it does for the original.

A server registers values with its timers, and each way to create a value must do so again. Most
reads delete expired data themselves, so random commands would hide a missing registration.
"""

import asyncio
import itertools
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.plugins.fuzzers.differential.actions import Action, script_of
from harness.plugins.fuzzers.differential.events import CONTINUED
from harness.plugins.fuzzers.differential.node import Node
from harness.plugins.fuzzers.differential.reloading import COPIES, RELOAD_ALL
from harness.redis.resp import Command

# A server runs its due timers between two replies, so load cannot shorten these waits.
ORIGINAL_POLLS, COPY_POLLS, POLL_S = 400, 250, 0.01
TRIALS: Final = 3  # keys for each value and each kind of copy


class _Value(NamedTuple):
    """A value with a part that expires. In commands, `K` stands for the key.

    Attributes:
        read: Shows the part without deleting it.
        present: A regular expression for the text of that reply while the part exists.
    """

    part: str
    writes: tuple[str, ...]
    read: str
    present: str


VALUES: Final = (
    _Value("key", ("SET K v PX 200",), "DEBUG OBJECT K", "^Value at"),
    _Value("hash field", ("HSET K f v g v", "HPEXPIRE K 200 FIELDS 1 f"), "HLEN K", "^2$"),
    _Value(
        "deduplication record",
        ("XADD K * f v", "XCFGSET K IDMP-DURATION 1", "XADD K IDMP p i * f v"),
        "XINFO STREAM K",
        "'iids-tracked', 1",
    ),
)


class _Case(NamedTuple):
    """A key with a value, and the name of its kind of copy, which is empty for an original."""

    value: _Value
    copy: str
    key: bytes

    @property
    def source(self) -> bytes:
        """The key that is written. Its registration must not serve the copy too."""
        return self.key if self.copy in ("", RELOAD_ALL) else self.key + b":source"

    @property
    def writes(self) -> list[Command]:
        return [_on(self.source, line) for line in self.value.writes]

    @property
    def copying(self) -> Command:
        return COPIES[self.copy](self.source, self.key)

    @property
    def read(self) -> Command:
        return _on(self.key, self.value.read)


def _on(key: bytes, line: str) -> Command:
    return tuple(key if each == b"K" else each for each in line.encode().split())


async def unexpired_copies(
    node: Node, copies: Sequence[str], prefix: bytes, at: int
) -> list[MismatchFound]:
    """Return a minimal finding for each part that expires in the original, but not in `copies`."""
    cases: list[_Case] = []
    keys = (b"%s%d" % (prefix, number) for number in itertools.count())
    # The originals come last, so that they are not reloaded, and expire after all copies.
    for copy in (*copies, ""):
        batch = [_Case(value, copy, next(keys)) for value in VALUES * TRIALS]
        batch = [each for each in batch if await _succeed(node, *each.writes)]
        copying = dict.fromkeys(each.copying for each in batch if copy)
        done = [command for command in copying if await _succeed(node, command)]
        cases += [each for each in batch if not copy or each.copying in done]
    lasting = await _unexpired(node, [each for each in cases if not each.copy], ORIGINAL_POLLS)
    expiring = {each.value for each in cases if not each.copy} - {each.value for each in lasting}
    left = await _unexpired(node, [each for each in cases if each.value in expiring], COPY_POLLS)
    kinds = [(each.value, each.copy) for each in left]
    repeated = [each for each in left if kinds.count((each.value, each.copy)) == TRIALS]
    by_value = ([each for each in repeated if each.value == value] for value in VALUES)
    return [_finding(each, at) for each in by_value if each]


async def _succeed(node: Node, *commands: Command) -> bool:
    return not any(isinstance(each, Exception) for each in await node.writer.calls(*commands))


async def _unexpired(node: Node, cases: list[_Case], polls: int) -> list[_Case]:
    for _ in range(polls):
        replies = await node.admin.calls(*(each.read for each in cases))
        cases = [
            c for c, r in zip(cases, replies, strict=True) if re.search(c.value.present, str(r))
        ]
        if not cases:
            break
        await asyncio.sleep(POLL_S)
    return cases


def _finding(cases: list[_Case], at: int) -> MismatchFound:
    case, copies = cases[0], ", ".join(dict.fromkeys(each.copy for each in cases))
    *writes, read = script_of([Action((*case.writes, case.copying, case.read))])
    mismatch = Mismatch(
        comparison=CONTINUED,
        aspect=f"expiry of a {case.value.part}",
        key=case.key.decode(),
        expected=f"no {case.value.part}",
        actual=f"the expired {case.value.part} after {copies}",
    )
    script = [*writes, "# wait 3 s", read]
    return MismatchFound(mismatch=mismatch, at=at, script=script, trials=TRIALS, reproduced=TRIALS)

"""Which of an application's writes may be lost: `--write-concern`, `--may-lose`, `--must-keep`."""

import os
import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Literal

from harness.checkers.durability.loss import is_within_max_loss
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.loss_effects import LostWrite
from harness.plugins.applications.checking.loss_window import Takeovers, loss_windows
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.script_events import SCRIPT_CALL_COMMANDS
from harness.redis.history.recorded_commands import command_of
from harness.spec import Spec
from harness.wording.sentences import format_count

# Why a write may be lost. `max-loss` holds only if the loss window is short enough.
Exemption = Literal["unconfirmed", "may-lose", "max-loss"]


def matching_patterns(spec: Spec, model: ServerModel, keys: Collection[bytes]) -> list[str]:
    """Return the patterns of `--may-lose` and `--must-keep` that match at least one of the keys."""
    return [
        pattern
        for pattern in (*spec.may_lose, *spec.must_keep)
        if any(map(model.key_matcher(os.fsencode(pattern)), keys))
    ]


class LossPolicy:
    """The data loss that the options of a run allow.

    Attributes:
        spec: The options.
        waits: The outcomes of the application's WAITs; None if a reply is the acknowledgement.
    """

    def __init__(self, recorded: Recorded, model: ServerModel) -> None:
        self.spec = spec = Spec() if recorded.record is None else recorded.record.spec
        self._traffic = [event.what for event in recorded.events.of(TrafficSeen)]
        self.waits = next((each.waits for each in self._traffic if each.waits is not None), None)
        self._model, self._is_durable = model, recorded.fenced
        self._recorded = recorded
        self._may_be_lost: dict[int, bool] = {}  # by invocation index
        self._may_lose = self._matcher(spec.may_lose)
        self._must_keep = self._matcher(spec.must_keep)

    def _matcher(self, patterns: Iterable[str]) -> Callable[[bytes], bool]:
        matchers = [self._model.key_matcher(os.fsencode(pattern)) for pattern in patterns]
        return lambda key: any(matches(key) for matches in matchers)

    @property
    def allows_loss(self) -> bool:
        """Whether some write may be lost without a violation."""
        spec = self.spec
        return self.waits is not None or bool(spec.may_lose) or spec.max_loss_s is not None

    def must_keep_key(self, key: bytes) -> bool:
        return self._must_keep(key)

    def may_lose_key(self, key: bytes) -> bool:
        """Return whether `--may-lose` covers a key, and `--must-keep` does not."""
        return self._may_lose(key) and not self._must_keep(key)

    def exemption(self, write: AppOperation) -> Exemption | None:
        """Return why a write may be lost; None if its loss is a violation.

        A write counts with all keys that it uses, even if only one of them shows the loss.
        """
        # A write without a reply has no mark, and counts only if the application uses WAIT.
        waits = self.waits
        if waits is not None and waits.confirmed + waits.unconfirmed and not write.is_acknowledged:
            return "unconfirmed"
        spec = self.spec
        if not spec.may_lose and spec.max_loss_s is None:
            return None
        keys = self._all_keys(write)
        if spec.must_keep and (keys is None or any(map(self._must_keep, keys))):
            return None
        if keys is not None and all(map(self._may_lose, keys)):
            return "may-lose"
        # The loss windows cover only acknowledged writes, so any other write is measured alone.
        if spec.max_loss_s is None or not (write.is_acknowledged or self._is_recent(write)):
            return None
        return "max-loss"

    @cached_property
    def takeovers(self) -> Takeovers:
        return Takeovers(self._recorded)

    def _is_recent(self, write: AppOperation) -> bool:
        """Return whether the loss of only this write would be within `--max-loss`."""
        (window,) = loss_windows(self.takeovers, [LostWrite(write, write)])
        limit_s = self.spec.max_loss_s
        return is_within_max_loss(window.seconds, limit_s, is_complete=window.is_complete) is True

    def may_be_lost(self, write: AppOperation) -> bool:
        """Return whether the loss of only this write would be tolerated."""
        if write.call not in self._may_be_lost:
            reason = self.exemption(write)
            is_tolerated = self._is_recent(write) if reason == "max-loss" else reason is not None
            self._may_be_lost[write.call] = is_tolerated
        return self._may_be_lost[write.call]

    def is_exempt(self, write: AppOperation) -> bool:
        """Return whether a write may be lost regardless of the loss window."""
        return self.exemption(write) in ("unconfirmed", "may-lose")

    def _all_keys(self, write: AppOperation) -> frozenset[bytes] | None:
        """Return the keys that a write uses; None if it may use any key.

        That is the case for a flush, and for a script that MONITOR did not observe.
        """
        # `write` may be restricted to the keys of one search, but its pair has the whole command.
        whole = command_of(write.pair)
        keys = write.keys.union(self._model.keys_of(write.pair.invoke.f, whole.args, whole.reply))
        is_untraced = any(
            each[0] in SCRIPT_CALL_COMMANDS and self._model.trace_of(each) is None
            for each in write.value.commands
        )
        return None if write.whole or is_untraced or not keys else keys

    def unmatched(self, patterns: Sequence[str], operations: Iterable[AppOperation]) -> list[str]:
        """Return the patterns of --may-lose or --must-keep that match no written key."""
        if not patterns:
            return []
        written = {key for op in operations if op.f != "read" for key in op.keys}
        matched = {pattern for each in self._traffic for pattern in each.verified_patterns}
        matched.update(matching_patterns(self.spec, self._model, written))
        return [each for each in patterns if each not in matched]

    def warnings(self, operations: Iterable[AppOperation]) -> Iterator[str]:
        """Yield the options that had less effect on a history than the user may expect."""
        spec = self.spec
        has_patterns = spec.may_lose or spec.must_keep
        writes = [op for op in operations if op.f != "read"] if has_patterns else []
        for pattern in self.unmatched(spec.may_lose, writes):
            yield (
                f"--may-lose {shlex.quote(pattern)} matches no key that the application "
                "wrote: check the pattern, which must match the whole key"
            )
        if spec.write_concern != "none":
            expendable = sum(op.is_unwaited and self.is_exempt(op) for op in writes)
            yield from self._write_concern_warnings(expendable)

    @property
    def wait_command(self) -> str:
        """The command that the write concern requires after a write."""
        return "WAITAOF" if self.spec.write_concern.startswith("waitaof") else "WAIT"

    def _write_concern_warnings(self, expendable: int) -> Iterator[str]:
        """`expendable` counts the writes without a WAIT that need none, due to `--may-lose`."""
        option, command = f"--write-concern {self.spec.write_concern}", self.wait_command
        waits = self.waits
        if self._is_durable:
            yield f"{option} has no effect: this database's reply already guarantees durability"
        elif self.spec.driver is not None:
            yield f"{option} has no effect with --driver, whose calls include no {command}"
        elif waits is not None:
            counted = "so the reply counts as the acknowledgement"
            if (unwaited := waits.unwaited - expendable) > 0:
                # The keys of the writes that a sampled history omits are unknown.
                is_sampled = any(each.verified is not None for each in self._traffic)
                unless = (
                    ", unless --may-lose covers them" if is_sampled and self.spec.may_lose else ""
                )
                yield (
                    f"{option}: no {command} followed {format_count(unwaited, 'write')} on "
                    f"the same connection, {counted}{unless}; the application must send {command} "
                    "itself, outside MULTI and scripts"
                )
            if waits.weaker:
                yield (
                    f"{option}: the {command} after {format_count(waits.weaker, 'write')} "
                    f"requested fewer replicas and succeeded, {counted}"
                )

"""Applies a `LossPolicy` to the lost writes, and describes the losses that it tolerates."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from harness.checkers.durability.loss import is_within_max_loss
from harness.checkers.durability.loss_groups import describe_groups
from harness.checkers.verdict import UNKNOWN
from harness.plugins.applications.checking.loss_effects import LostWrite
from harness.plugins.applications.checking.loss_policy import LossPolicy
from harness.plugins.applications.checking.loss_summary import key_groups
from harness.plugins.applications.checking.loss_window import loss_windows
from harness.plugins.applications.checking.operations import AppOperation
from harness.wording.sentences import format_count

MAX_GROUPS_IN_MESSAGE: Final = 2


class Losses(msgspec.Struct):
    """The lost writes of a history. Each is in exactly one of the lists.

    Attributes:
        violations: The writes that had to be retained.
        undelivered: The writes whose reply never reached the application.
        unconfirmed: The writes whose WAIT fell short of the write concern.
        may_lose: The writes that use only keys of `--may-lose`.
        within_limit: The writes whose loss window is within `--max-loss`.
        unmeasured: The writes whose loss window has no known end.
        window_s: The longest loss window that was compared with `--max-loss`, if any.
    """

    violations: list[LostWrite] = []
    undelivered: list[LostWrite] = []
    unconfirmed: list[LostWrite] = []
    may_lose: list[LostWrite] = []
    within_limit: list[LostWrite] = []
    unmeasured: list[LostWrite] = []
    window_s: float | None = None

    def evidence(self) -> dict[str, Any]:
        """Return the numbers of lost writes that are not violations, omitting zeros."""
        counts = {
            "lost_unconfirmed": len(self.unconfirmed),
            "lost_may_lose": len(self.may_lose),
            "lost_within_max_loss": len(self.within_limit),
            "tolerated": len(self.may_lose) + len(self.within_limit),
        }
        window = {} if self.window_s is None else {"loss_window_s": self.window_s}
        return {**{name: count for name, count in counts.items() if count}, **window}

    def why_unknown(self, policy: LossPolicy) -> str | None:
        """Return why the policy leaves the verdict unknown; None if it does not."""
        if self.unmeasured:
            return (
                f"{_were_lost(self.unmeasured)} without a known failover or restart, so the loss "
                "window cannot be compared with --max-loss"
            )
        waits = policy.waits
        if waits is not None and waits.unconfirmed and not waits.confirmed + waits.weaker:
            return (
                f"no {policy.wait_command} met --write-concern {policy.spec.write_concern}, so no "
                "write was confirmed; check the number of replicas and the command's timeout"
            )
        return None

    def clauses(self, policy: LossPolicy) -> Iterator[str]:
        """Yield a description of each kind of loss that the policy tolerates."""
        spec = policy.spec
        if self.unconfirmed:
            yield (
                f"{_were_lost(self.unconfirmed)} that {policy.wait_command} had not confirmed "
                f"(--write-concern {spec.write_concern})"
            )
        if self.may_lose:
            yield f"{_were_lost(self.may_lose)} as --may-lose allows ({_effects(self.may_lose)})"
        if self.within_limit:
            yield (
                f"{_were_lost(self.within_limit)} within --max-loss {spec.max_loss_s:g} s "
                f"({_effects(self.within_limit)})"
            )
        if self.window_s is not None:
            or_more = " or more" if self.unmeasured else ""
            yield (
                f"the longest loss window is {self.window_s:.3f} s{or_more}, "
                f"and --max-loss allows {spec.max_loss_s:g} s"
            )


def _were_lost(lost: Sequence[LostWrite]) -> str:
    return f"{format_count(len(lost), 'write was', 'writes were')} lost"


def _effects(lost: Iterable[LostWrite]) -> str:
    return describe_groups(key_groups(lost), MAX_GROUPS_IN_MESSAGE)


def classify_losses(
    policy: LossPolicy,
    lost: Sequence[LostWrite],
    observed: Mapping[AppOperation, Sequence[Sequence[AppOperation]]],
) -> tuple[Losses, set[AppOperation]]:
    """Classify the lost writes, and find the stale reads that saw only tolerated losses.

    Args:
        policy: The loss that the run allows.
        lost: The lost writes, without duplicates.
        observed: For each stale read that saw a write which a failover undid, the undone writes on
            each of its keys. Those writes may be absent from `lost`, because they were overwritten.
    """
    losses, limited = Losses(), list[LostWrite]()
    by_exemption = {
        None: losses.violations,
        "unconfirmed": losses.unconfirmed,
        "may-lose": losses.may_lose,
        "max-loss": limited,
    }
    for each in lost:
        if each.write.is_undelivered:
            losses.undelivered.append(each)
        else:
            by_exemption[policy.exemption(each.write)].append(each)
    # Many reads share the same list of writes.
    seen = {id(writes): writes for lists in observed.values() for writes in lists}
    exemptions = {op: policy.exemption(op) for writes in seen.values() for op in writes}
    forbidden = {op.call for op, exemption in exemptions.items() if exemption is None}
    only_seen = [
        LostWrite(op, op) for op, exemption in exemptions.items() if exemption == "max-loss"
    ]
    limit_s, reported = policy.spec.max_loss_s, set(map(id, limited))
    by_validity = {True: losses.within_limit, False: losses.violations, UNKNOWN: losses.unmeasured}
    for window in (
        loss_windows(policy.takeovers, [*limited, *only_seen]) if limit_s is not None else ()
    ):
        valid = is_within_max_loss(window.seconds, limit_s, is_complete=window.is_complete)
        kind = by_validity[valid]
        kind += [each for each in window.writes if id(each) in reported]
        if kind is not losses.within_limit:
            forbidden.update(each.write.call for each in window.writes)
        losses.window_s = max(losses.window_s or 0.0, window.seconds)
    losses.violations.sort(key=lambda each: each.write.call)
    tolerated = {key for key, ops in seen.items() if forbidden.isdisjoint(op.call for op in ops)}
    tolerated_reads = {
        read for read, lists in observed.items() if lists and tolerated.issuperset(map(id, lists))
    }
    return losses, tolerated_reads

"""Checks that no update is lost from the resource that a lock protects.

Each lock protects one resource outside the database. An owner reads the resource when its grant
arrives, and writes it back with one update when it invokes its release. The history orders these
instants, so the checker replays the resource, and clients need no operations for it.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import NamedTuple

from harness.checkers.datatypes.lock import Grant, grants_of
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import key_of, number_of
from harness.violations import TYPES
from harness.wording.sentences import format_count

UNFENCED_UPDATE_LOST = TYPES["unfenced-update-lost"]
FENCED_UPDATE_LOST = TYPES["fenced-update-lost"]


class Update(NamedTuple):
    """A write that the resource accepted. Versions count the accepted writes, from 0."""

    grant: Grant
    release: Pair
    read_version: int

    @property
    def held_ms(self) -> int:
        """The time from the request for the lock to the write."""
        return (self.release.invoke.time - self.grant.pair.invoke.time) // 1_000_000

    def rows(self) -> list[tuple[Pair, str]]:
        acquire, granted = self.grant.row()
        return [
            (acquire, f"{granted}; reads the resource"),
            (self.release, f"owner {self.grant.owner} writes the resource"),
        ]


class Resource:
    """The resource of one lock, after the reads and writes of all owners.

    With `checks_tokens`, it rejects a token that is lower than the highest token it has received.
    Reads count too: otherwise a stale owner could write between its successor's read and write.
    """

    def __init__(
        self, grants: Sequence[Grant], releases: Mapping[int, Pair], *, checks_tokens: bool
    ) -> None:
        self.updates: list[Update] = []
        self.rejected = 0
        accesses: list[tuple[int, Grant, Pair | None]] = [(g.ret, g, None) for g in grants]
        for grant in grants:
            # A minimized run may send a release before the grant has arrived.
            if (release := releases.get(grant.owner)) and release.invoke.index > grant.ret:
                accesses.append((release.invoke.index, grant, release))
        read_versions: dict[int, int] = {}
        highest_token = 0
        for _, grant, release in sorted(accesses, key=lambda access: access[0]):
            highest_token = max(highest_token, grant.token)
            if release is None:
                read_versions[grant.owner] = len(self.updates)
            elif checks_tokens and grant.token < highest_token:
                self.rejected += 1
            else:
                self.updates.append(Update(grant, release, read_versions[grant.owner]))

    def lost_updates(self) -> Iterator[tuple[Update, Update]]:
        """Yield each update that the final version lacks, with the update that overwrote it."""
        version = len(self.updates)
        while version:
            retained = self.updates[version - 1]
            for lost in self.updates[retained.read_version : version - 1]:
                yield lost, retained
            version = retained.read_version


class RetainedUpdates:
    """Checks that the final version of each resource has every update that it accepted."""

    def __init__(self, lease_ms: int, *, checks_tokens: bool) -> None:
        self._lease_ms = lease_ms
        self._checks_tokens = checks_tokens
        # Without fencing, a pause loses updates whatever the database's persistence settings are.
        self.tolerates_data_loss = not checks_tokens

    def check(self, recorded: Recorded, /) -> Verdict:
        releases: dict[Hashable, dict[int, Pair]] = {}
        for p in recorded.pairs:
            if p.invoke.f == "release":  # even if it failed, because the write precedes it
                releases.setdefault(key_of(p.invoke), {}).setdefault(number_of(p.invoke), p)
        resources = [
            Resource(grants, releases.get(lock, {}), checks_tokens=self._checks_tokens)
            for lock, grants in grants_of(recorded).items()
        ]
        losses = [loss for resource in resources for loss in resource.lost_updates()]
        accepted = sum(len(resource.updates) for resource in resources)
        rejected = sum(resource.rejected for resource in resources)
        evidence = {"updates": accepted, "lost_updates": len(losses), "rejected": rejected}
        if losses:
            findings = Findings(recorded)
            for lost, retained in sorted(losses, key=lambda loss: loss[0].release.invoke.index):
                self._report(findings, lost, retained)
            return findings.verdict(evidence, f"of {format_count(accepted, 'update')}, ")
        if not (accepted and rejected):
            why = (
                "no owner wrote after another owner had taken over its lock, so the protection of "
                "the resource was not tested; increase --time-limit or --rate"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"none of {format_count(accepted, 'update')} was lost; fencing rejected "
            f"{format_count(rejected, 'write')} with a stale token"
        )
        return Verdict(valid=True, why=why, evidence=evidence)

    def _report(self, findings: Findings, lost: Update, retained: Update) -> None:
        slower = max(lost, retained, key=lambda update: update.held_ms)
        findings.report(
            FENCED_UPDATE_LOST if self._checks_tokens else UNFENCED_UPDATE_LOST,
            [*lost.rows(), *retained.rows()],
            key=key_of(lost.release.invoke),
            first=lost.release,
            wrong=retained.release,
            loser=lost.grant.owner,
            writer=retained.grant.owner,
            token=retained.grant.token,
            read_at=retained.grant.pair.outcome.time,
            slower=slower.grant.owner,
            held_ms=slower.held_ms,
            lease_ms=self._lease_ms,
        )

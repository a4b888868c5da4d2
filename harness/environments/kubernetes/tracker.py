"""Follows the selected pods, and decides which new pod replaces which deleted pod."""

import asyncio
import contextlib
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final

import msgspec

from harness.environments.kubernetes.api import Api, ApiError
from harness.environments.kubernetes.objects import Pod, Service, host_names

# Watches are short, because only their punctual end shows that the API server still responds.
WATCH_S, WATCH_TIMEOUT_S = 2, 6.0
MAX_INTERRUPTION_S: Final = 15.0  # after which faults would act on an outdated view of the pods
RETRY_S: Final = 0.5
POLL_S: Final = 0.05
FOREVER: Final = 1 << 62


@dataclass(eq=False)
class Slot:
    """A position in the deployment, which one pod after another fills.

    Attributes:
        pod: The current pod, or the last pod while `is_vacant`.
        services: The Services that lead only to this slot.
        ports: The ports of the database's servers in the pod.
        ended_logs: The UID and container name of each log that has ended in a deleted pod.
    """

    pod: Pod
    services: Sequence[Service] = ()
    is_vacant: bool = False
    ports: Sequence[int] = ()
    ended_logs: set[tuple[str, str]] = field(default_factory=set)

    @property
    def has_stopped(self) -> bool:
        """Whether the servers of a deleted pod have exited.

        A sidecar may outlast them by the grace period, during which the pod's status is stale.
        """
        servers = {(self.pod.uid, self.pod.container_at(port).name) for port in self.ports}
        return bool(servers) and servers <= self.ended_logs

    @property
    def ips(self) -> list[str]:
        return [] if self.is_vacant else self.pod.ips

    @property
    def service_ips(self) -> list[str]:
        return [ip for each in self.services for ip in each.ips]

    def aliases(self, domain: str) -> list[str]:
        return [*self.service_ips, *host_names(self.pod, self.services, domain)]

    def runs(self, port: int) -> bool:
        container = self.pod.container_at(port).name
        return bool(self.ips) and "running" in self.pod.state_of(container)

    def holds(self, pod: Pod) -> bool:
        return not self.is_vacant and self.pod.uid == pod.uid


@dataclass
class Outage:
    """An interval, in the environment's time, in which a part of the cluster was inaccessible."""

    since: int
    until: int
    why: str


def assign(slots: Sequence[Slot], pods: Sequence[Pod]) -> list[Pod]:
    """Update the slots from the existing pods, and return the pods that have no slot.

    A pod of the same name is the same member. Another pod of the same controller is a new member,
    which fills the slot but inherits no address or name.
    """
    free = {pod.name: pod for pod in pods if not pod.has_ended}
    for slot in slots:
        slot.is_vacant = slot.pod.name not in free
        slot.pod = free.pop(slot.pod.name, slot.pod)
    for slot in slots:
        controller = slot.pod.controller
        is_free = slot.is_vacant or slot.has_stopped
        if is_free and controller and not controller.startswith("StatefulSet/"):
            successors = [
                p for p in free.values() if p.controller == controller and not p.is_deleted
            ]
            if successors:
                slot.pod, slot.is_vacant = free.pop(successors[0].name), False
    return [pod for pod in free.values() if not pod.is_deleted]


class PodTracker:
    """Keeps the slots up to date.

    Attributes:
        unassigned: The selected pods that replace no other pod.
        interruptions: The intervals in which changes were observed late, or not at all.
        deselected: By pod name, the time since a pod left the selection without being deleted.
    """

    def __init__(self, api: Api, slots: Sequence[Slot], now: Callable[[], int]) -> None:
        self.unassigned: list[Pod] = []
        self.interruptions: list[Outage] = []
        self.deselected: dict[str, Outage] = {}
        self._api, self._slots, self._now = api, slots, now
        self._pods: dict[str, Pod] = {}  # by UID
        self._version: str | None = None  # from which the watch resumes
        self._error: ApiError | None = None  # of the current interruption

    @property
    def outages(self) -> list[Outage]:
        """The long interruptions. After a short one, the resumed watch delivers every change."""

        def limit_s(each: Outage) -> float:
            is_current = self._error and each is self.interruptions[-1]
            return WATCH_TIMEOUT_S if is_current else MAX_INTERRUPTION_S

        return [i for i in self.interruptions if i.until - i.since > limit_s(i) * 1e9]

    def _note_departure(self, pod: Pod) -> None:
        if not pod.is_deleted and any(slot.ports and slot.holds(pod) for slot in self._slots):
            why = f"pod {pod.name} left the selection; use a --label that does not change"
            self.deselected.setdefault(pod.name, Outage(self._now(), FOREVER, why))

    async def run(self, on_change: Callable[[Pod], None]) -> None:
        """Watch until cancelled. `on_change` receives each state of a pod, including its last."""

        def on_line(line: str) -> None:
            event = json.loads(line)
            if event["type"] == "ERROR":
                status = event["object"]
                wait_s = status.get("details", {}).get("retryAfterSeconds", 0)
                raise ApiError(status["message"], status.get("code", 0), wait_s)
            self._version, self._error = event["object"]["metadata"].get("resourceVersion"), None
            if event["type"] == "BOOKMARK":
                return
            pod = msgspec.convert(event["object"], Pod)
            self._pods[pod.uid] = pod
            if event["type"] == "DELETED":
                self._note_departure(self._pods.pop(pod.uid))
            self.unassigned = assign(self._slots, list(self._pods.values()))
            on_change(pod)

        while True:
            began, is_resumed = self._now(), self._version is not None
            try:
                await self._refresh(on_change)
                await self._api.follow(
                    "pods",
                    on_line,
                    WATCH_TIMEOUT_S,
                    watch=True,
                    resourceVersion=self._version,
                    labelSelector=self._api.selection.selector,
                    timeoutSeconds=WATCH_S,
                    allowWatchBookmarks=True,
                )
                self._error = None
            except ApiError as e:
                if e.status == HTTPStatus.GONE:  # the server has discarded that version
                    self._version = None
                    if is_resumed:
                        continue
                if self._error is None:
                    self.interruptions.append(Outage(began, began, str(e)))
                self._error, wait_s = e, e.retry_after_s or RETRY_S
                self.interruptions[-1].until = self._now() + round(wait_s * 1e9)
                await asyncio.sleep(wait_s)

    async def _refresh(self, on_change: Callable[[Pod], None]) -> None:
        """List the pods unless the watch can resume. A slot can also be freed without an event."""
        before = self._pods
        if self._version is None:
            pods, self._version = await self._api.list_pods(retry=False)
            self._pods = {pod.uid: pod for pod in pods}
            for uid in before.keys() - self._pods.keys():
                self._note_departure(before[uid])
        self.unassigned = assign(self._slots, list(self._pods.values()))
        for pod in (before | self._pods).values():
            on_change(pod)

    async def wait(self, condition: Callable[[], object], timeout_s: float) -> bool:
        """Return whether a condition became true in time. Raises `ApiError` if that is unknown."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    overdue = self._now() - MAX_INTERRUPTION_S * 1e9
                    if self._error and self.interruptions[-1].since < overdue:
                        break
                    await asyncio.sleep(POLL_S)
        if self._error and not condition():
            raise self._error
        return bool(condition())

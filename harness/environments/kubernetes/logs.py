"""Collects container logs and pod events. Logs are streamed, because they vanish with a pod."""

import asyncio
import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from harness.environments.kubernetes.api import Api, ApiError
from harness.environments.kubernetes.objects import Pod
from harness.environments.kubernetes.tracker import RETRY_S, Slot
from harness.environments.protocol import Exit

DRAIN_TIMEOUT_S: Final = 2.0
RESUME_TIMEOUT_S: Final = 10.0


@dataclass(eq=False)
class ContainerRun:
    """One start of a container.

    Attributes:
        lines: The log. Each line begins with the container runtime's timestamp.
        error: Why the log is incomplete.
        exit: How the container exited; `process` is the container's name.
    """

    slot: Slot
    pod: Pod
    container: str
    lines: list[str] = field(default_factory=list)
    error: str | None = None
    exit: Exit | None = None


class PodLogs:
    """Records the logs and exits of all containers that run in the slots."""

    def __init__(self, api: Api, now: Callable[[], int]) -> None:
        self.runs: dict[str, ContainerRun] = {}  # by container id, in order of start
        self.streams: dict[str, asyncio.Task[None]] = {}
        self._api, self._now = api, now
        self._uids: set[str] = set()

    def observe(self, pod: Pod, slots: Sequence[Slot]) -> None:
        """Follow the new containers of a pod, and record the exits."""
        self._uids.add(pod.uid)
        slot = next((each for each in slots if each.holds(pod)), None)
        for status in pod.statuses:
            if slot is not None and status.id and status.id not in self.runs:
                run = self.runs[status.id] = ContainerRun(slot, pod, status.name)
                self.streams[status.id] = asyncio.create_task(self._follow(run))
            for state in (status.last_state, status.state):
                ended = state.get("terminated", {})
                if known := self.runs.get(ended.get("containerID", "")):
                    self._record_exit(known, pod, ended["exitCode"])
        if slot is None and not (pod.is_deleted or pod.has_ended):
            return  # a pod that has left the selection still runs
        current = [status.id for status in pod.statuses if slot is not None]
        for container_id, run in self.runs.items():
            if run.pod.uid == pod.uid and container_id not in current:
                self._record_exit(run, pod, None)

    def _record_exit(self, run: ContainerRun, pod: Pod, code: int | None) -> None:
        run.exit = run.exit or Exit(
            process=run.container,
            code=code or 0,
            code_known=code is not None,
            time=self._now(),
            expected=pod.is_deleted,
        )

    async def _follow(self, run: ContainerRun) -> None:
        """Stream a log until its container exits, and resume after interruptions."""
        seen_until = ""  # timestamps have a fixed width, so they sort as text

        def on_line(line: str) -> None:
            if line[:1].isdigit() and line.partition(" ")[0] > seen_until:
                run.lines.append(line)

        def on_open() -> None:
            run.error = None

        while True:
            seen_until = "".join(run.lines[-1:]).partition(" ")[0]
            try:
                await self._api.follow(
                    f"pods/{run.pod.name}/log",
                    on_line,
                    None,
                    on_open,
                    container=run.container,
                    follow=True,
                    timestamps=True,
                    sinceSeconds=math.ceil(self._now() / 1e9),
                )
                if run.slot.pod.is_deleted:
                    run.slot.ended_logs.add((run.pod.uid, run.container))
                    return
            except ApiError as e:
                run.error = str(e)
                await asyncio.sleep(e.retry_after_s)
            await asyncio.sleep(RETRY_S)
            if run.exit is not None:
                return

    async def drain(self) -> None:
        """Wait for interrupted streams to resume, and for the last lines of exited containers."""
        if interrupted := [run for run in self.runs.values() if run.error and not run.exit]:
            for _ in range(round(RESUME_TIMEOUT_S / RETRY_S)):
                if any(run.error for run in interrupted):
                    await asyncio.sleep(RETRY_S)
            await asyncio.sleep(RETRY_S)  # the missed lines follow the response's header
        if ending := [self.streams[key] for key, run in self.runs.items() if run.exit]:
            await asyncio.wait(ending, timeout=DRAIN_TIMEOUT_S)

    def runs_of(self, slot: Slot, container: str) -> Iterator[ContainerRun]:
        return (r for r in self.runs.values() if r.slot is slot and r.container == container)

    async def events(self) -> list[str]:
        """Return the events of the observed pods as log lines. Raises `ApiError`."""
        only_pods = {"fieldSelector": "involvedObject.kind=Pod"}
        return sorted(
            f"{each.get('lastTimestamp') or each.get('eventTime')} {each.get('type')} "
            f"{each['involvedObject']['name']} {each.get('reason')}: {each.get('message')}"
            for each in (await self._api.request("GET", "events", params=only_pods))["items"]
            if each["involvedObject"].get("uid") in self._uids
        )

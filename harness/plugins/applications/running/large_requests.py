"""Suspends MONITOR while an application sends large requests.

MONITOR makes Redis escape every byte of a request, which takes about 60 ms for each MB. The server
serves nobody meanwhile, so observing it would add latency and could cause a failover. The proxy
therefore holds the first large request until the observer has disconnected; `interceptor.hpp` has
the sizes. The servers' counters reveal unrecorded writes in that time; see `started_servers`.
"""

import asyncio
import contextlib
import os
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from harness.environments.fault_proxy.control import ProxyControl
from harness.plugins.applications.running.monitor_observer import MonitorObserver

QUIET_S: Final = 0.5  # MONITOR resumes after this long without a large request


@contextlib.asynccontextmanager
async def spare_large_requests(
    proxy: ProxyControl, observer: MonitorObserver
) -> AsyncIterator[None]:
    """Suspend the observer during the block whenever the proxy announces a large request."""
    with contextlib.ExitStack() as stack:
        with tempfile.TemporaryDirectory() as folder:
            os.mkfifo(fifo := Path(folder, "large-requests"))
            stack.callback(os.close, reader := os.open(fifo, os.O_RDWR | os.O_NONBLOCK))
            await proxy.send_command("hold_large_requests", fifo=str(fifo))
        task = asyncio.create_task(_suspend_on_demand(proxy, observer, reader))
        try:
            yield
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


async def _suspend_on_demand(proxy: ProxyControl, observer: MonitorObserver, reader: int) -> None:
    while True:
        await _wait_until_readable(reader)
        observer.suspend()
        try:
            previous = None
            while (count := await proxy.send_command("release_large_requests")) != previous:
                previous = count
                await asyncio.sleep(QUIET_S)
            os.read(reader, 1 << 16)
            await proxy.send_command("hold_large_requests")
        finally:
            observer.resume()


async def _wait_until_readable(fd: int) -> None:
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(fd, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(fd)

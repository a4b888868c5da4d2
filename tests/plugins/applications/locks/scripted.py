"""Builds scripted recordings of locks, with processes and the traces of scripts."""

from pathlib import Path
from types import SimpleNamespace

from redis.lock import Lock

from harness.plugins.applications.recording import frames
from harness.redis.resp import pack
from tests.plugins.applications.checking.symptoms.scenario import OK, ONE, Scenario, ns

ZERO = b":0\r\n"
RELEASE, EXTEND = Lock.LUA_RELEASE_SCRIPT, Lock.LUA_EXTEND_SCRIPT


class LockScenario(Scenario):
    """A scenario in which MONITOR shows the scripts' commands if `is_traced`."""

    def __init__(self, folder: Path, *, is_traced: bool = True) -> None:
        super().__init__(folder)
        self._traces: dict[tuple[int, tuple[bytes, ...]], list[tuple[bytes, ...]]] = {}
        monitored = SimpleNamespace(
            executed_ns=lambda exchange: exchange.returned, traces=self._trace, close=lambda: None
        )
        if is_traced:
            self.monitor = lambda: SimpleNamespace(restarts=(), connection=lambda *_: monitored)

    def _trace(self, exchange, calls):
        trace = self._traces.get((exchange.called, exchange.words))
        return None if trace is None else [trace]

    def worker(self, node: str, process: str = "", time: float = 0) -> int:
        connection = self.connect(time, node)
        if process:
            self.frame(time, frames.PROCESS, connection, process.encode())
        self.frame(time, frames.PORT, connection, b"%d" % connection)
        return connection

    def acquire(self, time, connection, token, options="NX PX 5000", reply=OK, *, takes=0.001):
        self.call(time, connection, f"SET lock {token} {options}", reply, takes=takes)

    def script(self, time, connection, source, arguments, reply=ONE, trace="", *, takes=0.001):
        """Call a script on the key `lock`. `trace` has its commands, separated by semicolons."""
        words = b"EVAL", source.encode(), b"1", b"lock", *arguments.encode().split()
        self.frame(time, frames.REQUEST, connection, pack(words))
        if reply is not None:
            commands = filter(None, trace.encode().split(b";"))
            self._traces[ns(time), words] = [tuple(each.split()) for each in commands]
            self.push(time + takes, connection, reply)

    def release(self, time, connection, token, reply=ONE, *, takes=0.001):
        trace = "get lock; del lock" if reply == ONE else "get lock"
        self.script(time, connection, RELEASE, token, reply, trace, takes=takes)

    def extend(self, time, connection, token, ms, reply=ONE, *, takes=0.001):
        trace = f"get lock; pttl lock; pexpire lock {ms}" if reply == ONE else "get lock"
        self.script(time, connection, EXTEND, f"{token} {ms} 1", reply, trace, takes=takes)

    def note(self, time: float, event: object) -> None:
        self._events.append((time, event))

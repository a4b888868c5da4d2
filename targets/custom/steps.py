"""Executes the steps of a description: programs, HTTP requests, Redis commands, driver requests."""

import asyncio
import contextlib
import http.client
import json
from collections.abc import Sequence
from typing import Any, Final

import harness
from harness import (
    Address,
    CanExecute,
    ClientOptions,
    Environment,
    EnvironmentFailed,
    TargetOptions,
)
from harness.db import AdminDriver
from harness.environments.protocol import MAX_OUTPUT_BYTES
from harness.inputs.description import Step
from harness.inputs.known_secrets import redact
from targets.custom.templates import Scope, Templates

MAX_QUOTE_CHARS: Final = 300


class NoMatch(EnvironmentFailed):
    """A step succeeded, but its output lacks the pattern. Unlike an error, this means "no"."""


class StepRunner:
    """Executes single steps."""

    def __init__(self, env: Environment, templates: Templates, options: TargetOptions) -> None:
        self._env, self._templates, self._options = env, templates, options
        self._credentials = options.credentials
        self._drivers: dict[str, tuple[AdminDriver, asyncio.Lock]] = {}  # by node

    async def close(self) -> None:
        await asyncio.gather(*(driver.stop() for driver, _ in self._drivers.values()))

    async def run(self, action: str, step: Step, scope: Scope, timeout_s: float) -> dict[str, str]:
        """Execute a step and return the named groups of its pattern. Raises `EnvironmentFailed`."""
        where = f"database.{action} on {scope.local}"
        try:
            output = await self._output(step, scope, timeout_s)
        except (EnvironmentFailed, OSError, ValueError, http.client.HTTPException) as e:
            why = self._quote(str(e)) or f"no reply within {timeout_s:g} s"
            raise EnvironmentFailed(f"{where} failed: {why}") from e
        found = self._templates.pattern(step.match, scope).search(output.replace("\r\n", "\n"))
        # The missing part might have matched, so this is an error rather than the answer "no".
        if found is None and (step.run or step.get) and len(output.encode()) >= MAX_OUTPUT_BYTES:
            raise EnvironmentFailed(
                f"{where} failed: its output was truncated to {MAX_OUTPUT_BYTES >> 20} MiB, and "
                f"that part lacks `{step.match}`; use a step with less output"
            )
        if found is None:
            raise NoMatch(f"{where} returned {self._quote(output)!r}, without `{step.match}`")
        return found.groupdict("")

    def _quote(self, output: str) -> str:
        output = redact(output)
        text, half = " ".join(output.split()), MAX_QUOTE_CHARS // 2
        return text if len(text) <= MAX_QUOTE_CHARS else f"{text[:half]} … {text[-half:]}"

    async def _output(self, step: Step, scope: Scope, timeout_s: float) -> str:
        templates = self._templates
        if step.run:
            assert isinstance(self._env, CanExecute)
            done = await self._env.execute(templates.process(step.run, scope), timeout_s=timeout_s)
            if done.code != 0:
                raise EnvironmentFailed(f"exit code {done.code}: {done.stdout} {done.stderr}")
            return "\n".join(filter(None, (done.stdout, done.stderr)))
        address = templates.control_address(scope.local, step.port)
        async with asyncio.timeout(timeout_s):
            if step.send:
                return await self._send(address, templates.arguments(step.send, scope), timeout_s)
            if step.driver:
                request = templates.arguments(step.driver, scope)
                return await self._call_driver(scope.local, address, request, timeout_s)
            path = templates.text(step.get, scope)
            return await asyncio.to_thread(_get, address, path, timeout_s)

    async def _call_driver(
        self, node: str, address: Address, request: Sequence[str], timeout_s: float
    ) -> str:
        if node not in self._drivers:
            assert self._options.new_driver is not None
            self._drivers[node] = self._options.new_driver(), asyncio.Lock()
        driver, lock = self._drivers[node]
        options = ClientOptions(
            node=node,
            timeout_s=timeout_s,
            credentials=self._credentials,
            options=self._options.options,
        )
        async with lock:
            result = await driver.request(address, options, request[0], request[1:])
        return result if isinstance(result, str) else json.dumps(result)

    async def _send(self, address: Address, command: Sequence[str], timeout_s: float) -> str:
        # The attribute is loaded lazily, so other databases do not need the Redis plug-in.
        connection = harness.RedisConnection(address, self._credentials, timeout_s)
        try:
            await connection.open(handshake=False)
            return _reply_text(await connection.call(*command))
        except Exception as e:
            raise EnvironmentFailed(str(e)) from e
        finally:
            await connection.close()


def _reply_text(reply: Any) -> str:
    """Format a reply with one line per element, as redis-cli does in a pipe."""
    if isinstance(reply, list):
        return "\n".join(map(_reply_text, reply))
    return "" if reply is None else str(reply)


def _get(address: Address, path: str, timeout_s: float) -> str:
    """Return the body of an HTTP response. Unlike urllib, this follows no proxy or redirection."""
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=timeout_s)) as connection:
        connection.request("GET", path)
        with connection.getresponse() as response:
            body = response.read(MAX_OUTPUT_BYTES).decode(errors="replace")
    if response.status >= 300:
        raise EnvironmentFailed(f"HTTP status {response.status}: {body}")
    return body

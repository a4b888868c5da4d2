"""Sends requests to one namespace of a cluster, and turns all failures into one-line errors."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from harness.environments.kubernetes.objects import Pod
from harness.errors import EnvironmentFailed, Unreachable, UsageError
from harness.inputs.deployment_options import Place

if TYPE_CHECKING:
    from harness.environments.kubernetes.login import Login

REQUEST_TIMEOUT_S: Final = 10.0
MAX_THROTTLED_S: Final = 30.0  # the total wait of one request
MAX_MESSAGE_BYTES: Final = 1 << 22
STDOUT, STDERR, STATUS = 1, 2, 3  # the channels of the exec protocol
INSTALL_ADVICE: Final = "pip install 'consistency-harness[kubernetes]'"


class Selection(NamedTuple):
    """The pods that the harness may touch."""

    context: str
    namespace: str
    selector: str

    @classmethod
    def of(cls, place: Place) -> Selection:
        """Return the selection that the options state. Raises `UsageError` if one is missing."""
        values = place.kube_context or "", place.namespace or "", ",".join(place.labels)
        flags = zip(("--context", "--namespace", "--label"), values, strict=True)
        if missing := [flag for flag, value in flags if not value.replace(",", "").strip()]:
            raise UsageError(
                f"--env kubernetes requires {' and '.join(missing)}; it has no defaults, because "
                "its faults delete pods"
            )
        if not re.fullmatch("[a-z0-9-]+", values[1]):  # it becomes a part of each URL
            raise UsageError(f"--namespace {values[1]}: use lower-case letters, digits and hyphens")
        return cls(*values)


class ApiError(EnvironmentFailed):
    """A request failed.

    Attributes:
        status: The HTTP status, or 0 if there was no response.
        retry_after_s: How long to wait, if the server throttled the request; otherwise 0.
    """

    def __init__(self, message: str, status: int = 0, retry_after_s: float = 0) -> None:
        super().__init__(" ".join(message.split()))
        self.status, self.retry_after_s = status, retry_after_s


def log_in(selection: Selection) -> Login:
    """Resolve the context, and obtain its credentials. Raises `UsageError`."""
    try:
        import harness.environments.kubernetes.client  # noqa: F401 (`Api` needs its libraries)
        from harness.environments.kubernetes.kubeconfig import resolve
        from harness.environments.kubernetes.login import Login
    except ImportError as e:
        raise UsageError(f"--env kubernetes needs {e.name}: {INSTALL_ADVICE}") from e
    try:
        return Login(resolve(selection.context))
    except UsageError as e:
        raise UsageError(f"--context {selection.context}: {e}") from e


class Api:
    """A connection to the API server, for use in one event loop. Requests raise `ApiError`."""

    def __init__(self, selection: Selection, login: Login) -> None:
        self.selection, self._login = selection, login
        self._client: Any = None

    @property
    def destination(self) -> str:
        """The server, context, namespace and identity of all requests, without secrets."""
        context = self._login.context
        return (
            f"{context.cluster.server}, context {self.selection.context}, "
            f"namespace {self.selection.namespace}, {context.identity}"
        )

    async def open(self) -> None:
        from harness.environments.kubernetes.client import Client

        self._client = Client(self._login)

    async def aclose(self) -> None:
        if self._client is not None:
            await self._client.close()

    @contextlib.contextmanager
    def _translating_errors(self) -> Iterator[None]:
        try:
            yield
        except Exception as e:  # kr8s passes on the errors of four underlying libraries
            cause = e
            while isinstance(cause, ExceptionGroup):
                cause = cause.exceptions[0]
            if isinstance(cause, ApiError):
                raise cause from None
            if isinstance(cause, UsageError):  # the login failed, so nothing was sent
                raise ApiError(str(cause), HTTPStatus.UNAUTHORIZED) from e
            if (response := getattr(cause, "response", None)) is not None:
                reason = _reason(response)
                if response.status_code == HTTPStatus.UNAUTHORIZED:
                    reason += f" ({self.destination}); log in to the cluster again"
                raise ApiError(reason, response.status_code, _retry_after_s(response)) from e
            raise ApiError(
                f"cannot reach the Kubernetes API server {self._login.context.cluster.server} of "
                f"context {self.selection.context}: {str(cause) or type(cause).__name__}"
            ) from e

    async def _send[T](self, attempt: Callable[[], Awaitable[T]], max_wait_s: float) -> T:
        """Repeat `attempt` once with renewed credentials, and for `max_wait_s` if throttled."""
        rejected = None
        while True:
            credential = await self._client.authenticate(rejected)
            try:
                with self._translating_errors():
                    result = await attempt()
            except ApiError as e:
                if e.status == HTTPStatus.UNAUTHORIZED and rejected is None:
                    rejected = credential
                elif 0 < e.retry_after_s <= max_wait_s:
                    max_wait_s -= e.retry_after_s
                    await asyncio.sleep(e.retry_after_s)
                else:
                    raise
            else:
                credential.was_accepted = True
                return result

    async def _call(self, stack: contextlib.AsyncExitStack, **arguments: Any) -> Any:
        """Return a successful response, which `stack` closes."""
        arguments.setdefault("namespace", self.selection.namespace)
        # If kr8s checked the status, it would repeat each refused request with its own login.
        call = self._client.call_api(raise_for_status=False, **arguments)
        async with asyncio.timeout(None if arguments.get("stream") else REQUEST_TIMEOUT_S):
            response = await stack.enter_async_context(call)
            if not response.is_success:
                await response.aread()
                response.raise_for_status()
        return response

    async def request(self, method: str, path: str, *, retry: bool = True, **arguments: Any) -> Any:
        """Return the JSON response to a request. `arguments` are those of kr8s and httpx.

        With `retry`, a throttled request is repeated, so it must be idempotent.
        """
        with self._translating_errors():
            async with contextlib.AsyncExitStack() as stack:
                call = partial(self._call, stack, method=method, url=path, **arguments)
                return (await self._send(call, MAX_THROTTLED_S if retry else 0)).json()

    async def follow(
        self,
        path: str,
        on_line: Callable[[str], None],
        timeout_s: float | None,
        on_open: Callable[[], None] = lambda: None,
        **params: Any,
    ) -> None:
        """Pass each line of a streamed response to `on_line`. The caller resumes after errors."""
        with self._translating_errors():
            async with asyncio.timeout(timeout_s), contextlib.AsyncExitStack() as stack:
                call = partial(self._call, stack, url=path, params=params, stream=True)
                response = await self._send(call, 0)
                on_open()
                async for line in response.aiter_lines():
                    on_line(line)

    @contextlib.asynccontextmanager
    async def websocket(self, path: str, **params: Any) -> AsyncIterator[Any]:
        """Open a stream in which the first byte of each message is a channel number."""
        connect = partial(
            self._client.open_websocket,
            url=path,
            namespace=self.selection.namespace,
            params=params,
            subprotocols=["v4.channel.k8s.io"],
            max_message_size_bytes=MAX_MESSAGE_BYTES,
        )
        with self._translating_errors():
            # The timeout includes the retries, so that a partition's lease cannot lapse unnoticed.
            async with (
                asyncio.timeout(REQUEST_TIMEOUT_S) as handshake,
                contextlib.AsyncExitStack() as stack,
            ):
                stream = await self._send(
                    lambda: stack.enter_async_context(connect()), REQUEST_TIMEOUT_S / 2
                )
                handshake.reschedule(None)
                yield stream

    async def execute(self, pod: str, container: str, script: str) -> str:
        """Run a shell script in a container, and return its output."""
        output = {STDOUT: b"", STDERR: b"", STATUS: b""}
        async with self.websocket(
            f"pods/{pod}/exec",
            container=container,
            command=["sh", "-c", script],
            stdout=True,
            stderr=True,
        ) as stream:
            while not output[STATUS]:
                message = await stream.receive_bytes(REQUEST_TIMEOUT_S)
                output[message[0]] += message[1:]
        status = json.loads(output[STATUS] or b"{}")
        if status.get("status") != "Success":
            why = output[STDERR].decode(errors="replace") or status.get("message", "no exit code")
            raise ApiError(f"a command failed in container {container} of pod {pod}: {why}")
        return output[STDOUT].decode(errors="replace")

    async def list_pods(self, *, retry: bool = True) -> tuple[list[Pod], str]:
        """Return the selected pods, and the version from which to watch for changes."""
        params = {"labelSelector": self.selection.selector}
        found = await self.request("GET", "pods", params=params, retry=retry)
        return msgspec.convert(found["items"], list[Pod]), found["metadata"]["resourceVersion"]

    async def remove_pod(self, pod: Pod, *, evict: bool, **options: Any) -> None:
        """Delete or evict a pod, but no later pod of that name. `options` are DeleteOptions."""
        options["preconditions"] = {"uid": pod.uid}
        if evict:
            header = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
            body = {**header, "deleteOptions": options}
            await self.request("POST", f"pods/{pod.name}/eviction", json=body, retry=False)
        else:
            await self.request(
                "DELETE", f"pods/{pod.name}", json=options, retry="dryRun" in options
            )


def _reason(response: Any) -> str:
    """Return the API server's explanation of an error, such as the name of a disruption budget."""
    try:
        status = response.json()
        causes = [each["message"] for each in status.get("details", {}).get("causes", ())]
        return " ".join([status["message"], *(c for c in causes if c not in status["message"])])
    except RuntimeError, ValueError, LookupError:  # a refused WebSocket has no readable body
        return f"the API server returned {response.status_code} for {response.url.path}"


def _retry_after_s(response: Any) -> int:
    header, status = response.headers.get("Retry-After", ""), response.status_code
    if status == HTTPStatus.TOO_MANY_REQUESTS or (header and status >= 500):
        return max(int(header), 1) if header.isdecimal() else 1
    return 0


def query[T](selection: Selection, login: Login, function: Callable[[Api], Awaitable[T]]) -> T:
    """Run `function` from synchronous code. Raises `UsageError` or `Unreachable`."""

    async def main() -> T:
        async with contextlib.aclosing(Api(selection, login)) as api:
            await api.open()
            return await function(api)

    try:
        with ThreadPoolExecutor(1) as thread:  # the caller's thread may have an event loop
            return thread.submit(asyncio.run, main()).result()
    except ApiError as e:
        if 400 <= e.status < 500 and not e.retry_after_s:
            raise UsageError(f"--context {selection.context}: {e}") from e
        raise Unreachable(str(e)) from e

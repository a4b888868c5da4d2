"""Obtains and renews the credentials of a context, once for all threads and processes of a run."""

import base64
import contextlib
import json
import math
import os
import shutil
import subprocess
import threading
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from multiprocessing.connection import Connection
from typing import Final, Literal

import msgspec

from harness.environments.kubernetes.kubeconfig import PLUGIN_API, Cluster, Context, Plugin, User
from harness.errors import UsageError
from harness.inputs.files import read_bounded

LOGIN_TIMEOUT_S: Final = 300  # the user may have to log in with a browser
RENEWAL_TIMEOUT_S: Final = 30
RENEWAL_PAUSE_S: Final = 5.0  # after a renewal that did not help
FILE_LIFETIME_S: Final = 60.0  # kubectl rereads a token file this often
MAX_ERROR_CHARACTERS: Final = 1000


@dataclass(repr=False)
class Credential:
    """The result of one login.

    Attributes:
        authorization: The value of the HTTP header.
        key_pair: The client's certificate and private key, as PEM.
        expires_at: The expiry time on the monotonic clock.
        serial: The number of earlier logins.
        was_accepted: Whether a request with this credential has succeeded.
    """

    authorization: str
    key_pair: bytes
    expires_at: float
    serial: int = 0
    was_accepted: bool = False


class Login:
    """A resolved context with its current credential."""

    def __init__(self, context: Context) -> None:
        """Log in. Raises `UsageError`."""
        self.context = context
        self._current = _obtain(context, LOGIN_TIMEOUT_S)
        self._lock = threading.Lock()
        self._paused_until = -math.inf
        self._error: str | None = None

    def credential(self, stale: Credential | None) -> Credential:
        """Return the current credential, after renewing it if it is `stale` or has expired.

        It blocks, and raises `UsageError`.
        """
        with self._lock:
            current, now = self._current, time.monotonic()
            if stale and stale.serial == current.serial:
                current.was_accepted |= stale.was_accepted  # another process has a copy
            elif now < current.expires_at:
                return current
            if now >= self._paused_until or (current.was_accepted and not self._error):
                try:
                    self._current, self._error = _obtain(self.context, RENEWAL_TIMEOUT_S), None
                    self._current.serial = current.serial + 1
                except UsageError as e:
                    self._error = str(e)
                self._paused_until = time.monotonic() + RENEWAL_PAUSE_S
            if self._error:
                raise UsageError(self._error)
            return self._current

    def serve(self, child: Connection) -> None:
        """Serve the `ParentLogin` of a child process, until that process exits."""
        with child, contextlib.suppress(EOFError, OSError):
            child.send(self.context)
            while True:
                try:
                    child.send(self.credential(child.recv()))
                except UsageError as e:
                    child.send(str(e))


class ParentLogin(Login):
    """The login of the parent process, so that a changed kubeconfig cannot redirect the child."""

    def __init__(self, parent: Connection) -> None:
        self.context, self._parent, self._lock = parent.recv(), parent, threading.Lock()

    def credential(self, stale: Credential | None) -> Credential:
        with self._lock:
            self._parent.send(stale)
            reply: Credential | str = self._parent.recv()
        if isinstance(reply, str):
            raise UsageError(reply)
        return reply


def _obtain(context: Context, timeout_s: float) -> Credential:
    if plugin := context.user.plugin:
        return _parse_output(plugin, _run_plugin(plugin, context.cluster, timeout_s))
    return _stored_credential(context.user)


def _read(path: str) -> bytes:
    try:
        data = read_bounded(path).strip() if path else b""
    except OSError as e:
        raise UsageError(f"cannot read {path}: {e.strerror}") from None
    if path and not data:
        raise UsageError(f"{path} is empty; log in to the cluster")
    return data


def _bearer(token: str) -> str:
    if not (token.isascii() and token.isprintable()):  # the error of httpx would quote the token
        raise UsageError("the token contains a line break or another invalid character")
    return token and f"Bearer {token}".rstrip()


def _stored_credential(user: User) -> Credential:
    if user.username:
        pair = f"{user.username}:{user.password}".encode()
        authorization = f"Basic {base64.b64encode(pair).decode()}"
    elif user.auth_provider:
        authorization = _bearer(user.auth_provider.config["id-token"])
    else:
        authorization = _bearer(_read(user.token_file).decode(errors="replace") or user.token)
    certificate = user.client_certificate_data or _read(user.client_certificate)
    key = user.client_key_data or _read(user.client_key)
    expires_at = time.monotonic() + FILE_LIFETIME_S if user.token_file else math.inf
    return Credential(authorization, key and certificate + b"\n" + key, expires_at)


def _plugin_environment(plugin: Plugin, cluster: Cluster, is_interactive: bool) -> dict[str, str]:
    spec: dict[str, object] = {"interactive": is_interactive}
    if plugin.provide_cluster_info:
        fields = msgspec.to_builtins(cluster)
        extensions = {e.get("name"): e.get("extension") for e in fields.pop("extensions", ())}
        spec["cluster"] = {**fields, "config": extensions.get(f"{PLUGIN_API}/exec")}
    info = {"kind": "ExecCredential", "apiVersion": plugin.api_version, "spec": spec}
    variables = {each.name: each.value or "" for each in plugin.env}
    return {
        **os.environ,
        **variables,
        "KUBERNETES_EXEC_INFO": json.dumps(info, separators=(",", ":")),
    }


def _run_plugin(plugin: Plugin, cluster: Cluster, timeout_s: float) -> bytes:
    name = f"the login plugin {plugin.command}"
    # kubectl searches its own PATH, not the plugin's, and never the working directory.
    if not os.path.isabs(program := shutil.which(plugin.command) or ""):
        hint = " ".join(plugin.install_hint.split()) or "install it"
        raise UsageError(f"{name} was not found, or is not executable: {hint}")
    is_interactive = plugin.interactive_mode != "Never" and os.isatty(0)
    if plugin.interactive_mode == "Always" and not is_interactive:
        raise UsageError(f"{name} has interactiveMode Always; run the harness in a terminal")
    try:
        return subprocess.run(
            [program, *plugin.args],
            env=_plugin_environment(plugin, cluster, is_interactive),
            stdin=None if is_interactive else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=None if os.isatty(2) else subprocess.PIPE,  # a prompt must appear at once
            timeout=timeout_s,
            check=True,
        ).stdout
    except subprocess.CalledProcessError as e:
        problem, errors = f"exited with code {e.returncode}", e.stderr
    except subprocess.TimeoutExpired as e:
        problem, errors = f"did not finish in {timeout_s} s", e.stderr
    except (OSError, ValueError) as e:
        raise UsageError(f"cannot run {name}: {e}") from None
    message = " ".join((errors or b"").decode(errors="replace").split())[-MAX_ERROR_CHARACTERS:]
    raise UsageError(f"{name} {problem}: {message or 'log in to the cluster again'}")


class _Status(msgspec.Struct, rename="camel"):
    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: datetime | None = None


class _Output(msgspec.Struct, rename="camel"):
    api_version: str
    status: _Status
    kind: Literal["ExecCredential"] = "ExecCredential"


def _parse_output(plugin: Plugin, text: bytes) -> Credential:
    problem = f"the login plugin {plugin.command} printed no valid ExecCredential"
    try:
        output = msgspec.json.decode(text, type=_Output)
    except ValueError as e:
        raise UsageError(f"{problem}: {e}") from None
    if output.api_version != plugin.api_version:
        raise UsageError(f"{problem}: expected {plugin.api_version}, got {output.api_version}")
    status, lifetime_s = output.status, math.inf
    certificate, key = status.client_certificate_data, status.client_key_data
    if bool(certificate) != bool(key) or not (key or status.token):
        raise UsageError(f"{problem}: expected a token, or a certificate and its key")
    if expiry := status.expiration_timestamp:
        # With the lower bound, a wrong clock cannot start the plugin for every request.
        lifetime_s = max(expiry.timestamp() - datetime.now(UTC).timestamp(), RENEWAL_PAUSE_S)
    key_pair = f"{certificate}\n{key}".encode() if key else b""
    return Credential(_bearer(status.token or ""), key_pair, time.monotonic() + lifetime_s)

"""Configures kr8s, which sends the requests, with one resolved context and its credentials."""

import asyncio
import os
import ssl
import tempfile
import time
from urllib.parse import quote

import certifi
import httpx
import kr8s.asyncio

from harness.environments.kubernetes.kubeconfig import Cluster, User
from harness.environments.kubernetes.login import Credential, Login
from harness.errors import UsageError
from harness.inputs.tls_context import create_client_context


class Client(kr8s.asyncio.Api):
    """A client that suits many long-lived streams. Call `authenticate` before each request."""

    def __init__(self, login: Login) -> None:
        # These arguments leave kr8s neither a file nor a service account to fall back to.
        cluster = login.context.cluster
        config = {
            "clusters": [{"name": "only", "cluster": {"server": cluster.server}}],
            "users": [{"name": "only", "user": {}}],
            "contexts": [{"name": "only", "context": {"cluster": "only", "user": "only"}}],
        }
        super().__init__(kubeconfig=config, context="only", serviceaccount="", bypass_factory=True)
        self.auth.tls_server_name = cluster.tls_server_name
        self._login, self._lock = login, asyncio.Lock()
        self._credential: Credential | None = None
        self._sessions: dict[bytes, httpx.AsyncClient] = {}  # by key pair

    async def authenticate(self, rejected: Credential | None = None) -> Credential:
        """Return the credential of the next request. Raises `UsageError`."""
        async with self._lock:
            known = self._credential
            if known is None or known is rejected or time.monotonic() >= known.expires_at:
                known = self._credential = await asyncio.to_thread(self._login.credential, known)
            await self._create_session()
            return known

    async def _create_session(self) -> None:
        # The original allows only 100 connections, and closes all streams to renew a token.
        assert self._credential is not None
        context, key_pair = self._login.context, self._credential.key_pair
        if key_pair not in self._sessions:
            self._sessions[key_pair] = httpx.AsyncClient(
                base_url=context.cluster.server,
                verify=_tls_context(context.cluster, key_pair),
                proxy=_proxy(context.proxy),
                trust_env=False,
                timeout=None,
                limits=httpx.Limits(max_connections=None),
            )
        self._session = self._sessions[key_pair]
        self._session.headers = _headers(context.user, self._credential)

    async def close(self) -> None:
        while self._sessions:
            await self._sessions.popitem()[1].aclose()


def _headers(user: User, credential: Credential) -> httpx.Headers:
    optional = {
        "Authorization": credential.authorization,
        "Impersonate-User": user.as_user,
        "Impersonate-Uid": user.as_uid,
    }
    headers = [(name, value) for name, value in optional.items() if value]
    headers += [("Impersonate-Group", group) for group in user.as_groups]
    for key, values in user.as_user_extra.items():
        headers += [(f"Impersonate-Extra-{quote(key, safe='')}", value) for value in values]
    return httpx.Headers([(name.encode(), value.encode()) for name, value in headers])


def _proxy(url: str | None) -> httpx.Proxy | None:
    if url is None:
        return None
    uses_tls = httpx.URL(url).scheme == "https"
    return httpx.Proxy(url, ssl_context=_public_ca_context() if uses_tls else None)


def _public_ca_context() -> ssl.SSLContext:
    tls = create_client_context()
    if not (os.environ.get("SSL_CERT_FILE") or os.environ.get("SSL_CERT_DIR")):
        # Some builds of Python do not find the system's CAs.
        tls.load_verify_locations(certifi.where())
    return tls


def _tls_context(cluster: Cluster, key_pair: bytes) -> ssl.SSLContext:
    if cluster.insecure_skip_tls_verify:
        tls = create_client_context(verify=False)
    elif authority := cluster.certificate_authority_data:
        try:
            tls = create_client_context(ca_data=authority.decode("ascii", errors="ignore"))
        except (ssl.SSLError, ValueError) as e:
            raise UsageError("the certificate-authority is not a PEM certificate") from e
    else:
        tls = _public_ca_context()
    if key_pair:
        with tempfile.NamedTemporaryFile(buffering=0) as file:  # ssl loads keys only from files
            file.write(key_pair)
            try:
                tls.load_cert_chain(file.name, password="")
            except ssl.SSLError as e:
                raise UsageError(
                    "the client-certificate and client-key must be a matching, unencrypted PEM pair"
                ) from e
    return tls

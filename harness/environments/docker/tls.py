"""Connects to a Docker engine over TLS, with the harness's context instead of urllib3's.

On Python 3.13 and later, urllib3's context rejects CAs that the `docker` command accepts.
"""

import ssl
from typing import Any

import docker
from requests.adapters import HTTPAdapter

from harness.inputs.tls_context import create_client_context


class _Adapter(HTTPAdapter):
    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context
        super().__init__()

    def init_poolmanager(self, *arguments: Any, **options: Any) -> None:
        super().init_poolmanager(*arguments, ssl_context=self._context, **options)


class _TlsConfig(docker.TLSConfig):  # type: ignore[misc]  # the SDK has no type hints
    def configure_client(self, client: Any) -> None:
        # The client's constructor calls this method, and then sends its first request.
        super().configure_client(client)
        verify = bool(self.verify)
        context = create_client_context(ca_file=self.ca_cert if verify else None, verify=verify)
        client.mount("https://", _Adapter(context))


def create_tls_client(variables: dict[str, str], timeout_s: int) -> Any:
    """Return a client like that of `docker.from_env`, for variables that enable TLS."""
    settings = docker.utils.kwargs_from_env(variables)
    files = settings.pop("tls")
    tls = _TlsConfig(client_cert=files.cert, ca_cert=files.ca_cert, verify=files.verify)
    return docker.DockerClient(**settings, tls=tls, timeout=timeout_s)

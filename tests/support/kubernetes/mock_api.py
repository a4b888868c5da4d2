"""A stand-in for an API server on loopback, which records the identity of each request."""

import base64
import hashlib
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

from wsproto.utilities import generate_accept_token

from tests.support.external_servers import certificate

PLUGIN_API = "client.authentication.k8s.io"


class Request(NamedTuple):
    port: int
    path: str
    certificate: str | None
    headers: dict[str, list[str]]  # those that affect the identity


class KeyPair:
    """A self-signed certificate for 127.0.0.1."""

    def __init__(self, folder):
        self.certificate, self.key = certificate(folder)

    @property
    def embedded(self):
        return [base64.b64encode(p.read_bytes()).decode() for p in (self.certificate, self.key)]


def write_plugin(path, status, version="v1beta1", before=""):
    """Write a login plugin. The shell expands the variables in `status`."""
    output = {"apiVersion": f"{PLUGIN_API}/{version}", "kind": "ExecCredential", "status": status}
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{before}\ncat <<END\n{json.dumps(output)}\nEND\n")
    path.chmod(0o755)
    return {"apiVersion": output["apiVersion"], "command": str(path)}


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        peer = self.connection.getpeercert(True) if self.server.has_tls else None
        headers = {
            name: self.headers.get_all(name)
            for name in map(str.lower, self.headers)
            if name.startswith(("authorization", "impersonate"))
        }
        digest = peer and hashlib.sha256(peer).hexdigest()
        request = Request(self.server.server_port, self.path, digest, headers)
        self.server.requests.append(request)
        status, body = self.server.reply(request) or (200, {})
        self.close_connection = True
        if status == 200 and "Upgrade" in self.headers:
            self.stream()
            return
        data = b"" if body is None else json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Connection", "close")
        self.send_header("Content-Length", len(data))
        if status in (429, 503):
            self.send_header("Retry-After", "1")
        self.end_headers()
        self.wfile.write(data)

    def stream(self):
        """Send `hello` as the output of a command or of a forwarded port."""
        key = self.headers["Sec-WebSocket-Key"].encode()
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", generate_accept_token(key).decode())
        self.end_headers()
        output, forwarded = [b"\1hello", b'\3{"status":"Success"}'], [b"\0", b"\1", b"\0hello"]
        for message in output if "/exec" in self.path else forwarded:
            self.wfile.write(bytes([0x82, len(message)]) + message)
        self.rfile.read(1)

    do_GET = do_POST = do_DELETE = respond


class MockApi(ThreadingHTTPServer):
    """A context manager. `reply` returns a request's status and body, or None for a success."""

    request_queue_size = 64

    def __init__(self, keys=None, client=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.requests, self.reply, self.has_tls = [], lambda request: None, keys is not None
        self.url = f"{'https' if keys else 'http'}://127.0.0.1:{self.server_port}"
        if keys:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(keys.certificate, keys.key)
            tls.load_verify_locations((client or keys).certificate)
            tls.verify_mode = ssl.CERT_OPTIONAL
            self.socket = tls.wrap_socket(self.socket, True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def handle_error(self, *_):
        """Clients may reject the certificate, or disconnect."""

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

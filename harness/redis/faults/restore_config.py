"""Restores a server setting that a fault changed, if the harness was killed before healing it.

Usage: `python -m harness.redis.faults.restore_config JSON`
"""

import json
import os
import sys

import redis

from harness.environments.guard import PASSWORD
from harness.inputs.addresses import format_server_address, is_socket
from harness.inputs.credentials import Credentials
from harness.inputs.password_command import PasswordCommand
from harness.redis.client.tls import enable_tls


def main() -> None:
    request = json.loads(sys.argv[1])
    setting, value = request.pop("setting"), request.pop("value")
    run_id = request.pop("run_id", None)  # absent without INFO
    address = request["host"], request["port"]
    if is_socket(address):
        request["unix_socket_path"] = request["host"]
    command = request.pop("password_command", None)
    password = PasswordCommand(command).current() if command else os.environ.get(PASSWORD)
    credentials = Credentials(
        tls=request.pop("ssl", False),
        tls_ca=request.pop("ssl_ca_certs", None),
        tls_cert=request.pop("ssl_certfile", None),
        tls_key=request.pop("ssl_keyfile", None),
        any_name=not request.pop("ssl_check_hostname", True),
    )
    client = redis.Redis(password=password, protocol=2, socket_timeout=5, **request)
    if credentials.tls:
        enable_tls(client, credentials)
    if run_id is None or client.info("server").get("run_id") == run_id:
        client.config_set(setting, value)
    elif client.config_get(setting).get(setting) != value:
        # A restart usually resets the setting, but CONFIG REWRITE may have made it permanent.
        sys.exit(
            f"{format_server_address(address)} was restarted or replaced; if it is the tested "
            f"server, send CONFIG SET {setting} {value!r}"
        )


if __name__ == "__main__":
    main()

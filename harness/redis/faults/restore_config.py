"""Restores a server setting that a fault changed, if the harness was killed before healing it.

Usage: `python -m harness.redis.faults.restore_config JSON`
"""

from __future__ import annotations

import json
import os
import sys

import redis

from harness.environments.guard import PASSWORD


def main() -> None:
    request = json.loads(sys.argv[1])
    setting, value = request.pop("setting"), request.pop("value")
    client = redis.Redis(password=os.environ.get(PASSWORD), socket_timeout=5, **request)
    client.config_set(setting, value)


if __name__ == "__main__":
    main()

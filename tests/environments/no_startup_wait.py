"""Runs the harness on containers whose servers are known to be ready.

    python tests/environments/no_startup_wait.py run OPTIONS

The harness would wait 25 s for a server in every new container, including an application's.
"""

from harness.__main__ import main
from harness.environments import members

if __name__ == "__main__":
    members.STARTUP_TIMEOUT_S = 0
    main()

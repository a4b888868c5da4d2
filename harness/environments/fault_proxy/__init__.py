"""The fault proxy: a separate process that forwards, blocks or delays TCP connections.

Modules:
    control: Starts the process and sends it commands; the only part that runs in the harness.
    server: Executes the commands.
    links: Accepts connections and hands them to the C++ forwarding code.
    callers: Finds the process that opened a connection.
    applications: Ports for external programs, and the recording of their traffic.
    hanging: Drops and records their connection attempts during a partition.
    tls: Terminates TLS for those programs, with a CA from `certificates`.
"""

from typing import Final

# The names of the files through which applications trust a run's certificate authority. They are
# not defined in `certificates`, whose imports take 0.1 s of CPU and are needed only for TLS.
CA: Final = "ca.pem"
BUNDLE: Final = "bundle.pem"  # the CA and the system's trusted certificates
# Follows a node's name in the recording when a port whose refusals were unobserved opens again.
REOPENED: Final = " reopened"
# In the recording of an unanswered connection attempt, separates the node's name from the time that
# the attempt has waited so far, in ns.
HANGING: Final = " hanging "

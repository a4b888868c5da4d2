"""The parts of the fault proxy through which applications connect.

Modules:
    gateway, control: Set up the ports and send commands; these run in the harness.
    server: The proxy's process in a run that admits applications.
    ports, links: Ports for applications, and the recording of their traffic.
    hanging: Drops and records their connection attempts during a partition.
    tls: Terminates TLS, with a CA from `certificates`.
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

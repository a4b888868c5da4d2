"""The fault proxy: a separate process that forwards, blocks or delays TCP connections.

control        starts the process and sends it commands; the only part that runs in the harness
server         executes the commands links          accepts connections and hands them to the C++
forwarding code callers        finds the process that opened a connection applications   ports for
external programs, and the recording of their traffic tls            terminates TLS for those
programs, with a CA from `certificates`
"""

from typing import Final

# The names of the files through which applications trust a run's certificate authority. They are
# not defined in `certificates`, whose imports take 0.1 s of CPU and are needed only for TLS.
CA: Final = "ca.pem"
BUNDLE: Final = "bundle.pem"  # the CA and the system's trusted certificates

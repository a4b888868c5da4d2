"""The fault proxy: a separate process that forwards, blocks or delays TCP connections.

Modules:
    control: Starts the process and sends it commands; the only part that runs in the harness.
    server: Executes the commands.
    links: Accepts connections and hands them to the C++ forwarding code.
    callers: Finds the process that opened a connection.
    liveness: Closes the ports of processes that are down.
"""

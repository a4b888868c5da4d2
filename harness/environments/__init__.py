"""Environments: where the nodes of a run are started, and how faults reach them.

`protocol` defines the interface of all environments, and the optional capabilities. Each
environment is registered by entry point:

    simulated   coroutines in a deterministic simulation
    local       processes on this machine, with every link through the `fault_proxy`
    netns       processes in network namespaces
    docker      new or existing containers
    ssh         processes or services on remote hosts
    external    servers that are already running, of which only the addresses are known

The last four use the `fault_proxy` for clients; `netns`, `docker` and `ssh` partition the nodes in
the kernel (`network`). `real` has the base classes of all environments except `simulated`,
`preload` injects disk and clock faults, and `guard` cleans up after a harness that was killed.
`fork_server` starts the Python servers of `local`.
Knowledge of particular databases comes from `plugins`.
"""

"""Environments whose nodes are Docker containers.

Modules:
    managed: Creates the containers of a run.
    attached: Uses containers that are already running.
    base: The operations that both environments share.
    containers: Selects and inspects existing containers.
    preloaded: Disk and clock faults for existing containers.
    engine: Calls the Docker SDK in threads.
    image: Builds images from the files of this machine.
    clean: Removes or restores containers after a run.
"""

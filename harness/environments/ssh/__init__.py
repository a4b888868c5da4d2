"""Environments whose nodes run on hosts reached over SSH.

Modules:
    managed: Starts the servers of a run.
    service: Uses servers that a service manager (`supervisors`) already runs.
    hosts: The hosts of a run, and the watchdog script that cleans up if the harness disappears.
    host_checks: Checks that hosts have the programs and privileges that a run needs.
    connection: SSH connections and remote shells, with paramiko.
    config: Reads the user's OpenSSH configuration.
    packages: Uploads servers and this package.
    scripts: The shell scripts that run on the hosts.
"""

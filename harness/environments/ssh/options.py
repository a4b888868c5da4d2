"""Command-line options of the SSH environments; importable without paramiko."""

from harness.inputs.env_options import Option

SSH_ENVIRONMENTS = ("ssh", "ssh-service")

OPTIONS = (
    Option(
        name="hosts",
        help="Run one node on each of these SSH hosts, written as [user@]host[:port],….",
        metavar="HOSTS",
        kind="names",
        environments=SSH_ENVIRONMENTS,
        means={"": "ssh"},
        node="host",
        example="host1,host2,host3,host4,host5",
        looked_at="Examine these SSH hosts, written as [user@]host[:port],….",
    ),
    Option(
        name="identity",
        help="Private key for SSH.",
        metavar="FILE",
        environments=SSH_ENVIRONMENTS,
        looked_at="Private key for SSH.",
    ),
    Option(
        name="known_hosts",
        help="File of trusted SSH host keys.",
        metavar="FILE",
        environments=SSH_ENVIRONMENTS,
        looked_at="File of trusted SSH host keys.",
    ),
    Option(
        name="upload",
        help="Copy this machine's server executable to the SSH hosts.",
        kind="switch",
        environments=("ssh",),
    ),
    Option(
        name="service",
        help="Test the server that runs as this service on the SSH hosts, under systemd, runit, "
        "supervisord or OpenRC.",
        metavar="SERVICE",
        environments=("ssh-service",),
        means={"ssh": "ssh-service"},
        example="redis",
    ),
)

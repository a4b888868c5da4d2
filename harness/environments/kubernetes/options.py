"""Command-line options of the Kubernetes environment, which also takes --label and --image."""

from harness.inputs.env_options import Option

OPTIONS = (
    Option(
        name="kube_context",
        flag="--context",
        help="Kubernetes context. The current context is never used by default.",
        metavar="NAME",
        environments=("kubernetes",),
        example="staging",
        looked_at="Check the permissions in this Kubernetes context.",
    ),
    Option(
        name="namespace",
        help="Kubernetes namespace of the pods.",
        metavar="NAME",
        environments=("kubernetes",),
        example="cache",
        looked_at="Kubernetes namespace of the pods.",
    ),
    Option(
        name="password_secret",
        help="Read the servers' password from a Kubernetes Secret.",
        metavar="NAME:KEY",
        environments=("kubernetes",),
        looked_at="Check that this Kubernetes Secret can be read.",
    ),
    Option(
        name="sentinel_password_secret",
        help="Read the Sentinels' own password from a Kubernetes Secret.",
        metavar="NAME:KEY",
        environments=("kubernetes",),
        looked_at="Check that this Kubernetes Secret can be read.",
    ),
)

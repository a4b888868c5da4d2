"""Command-line options of the Docker environments; importable without the Docker SDK."""

from harness.inputs.env_options import Option

# Selecting running containers implies the environment docker-attached.
ATTACHED = {"": "docker-attached", "docker": "docker-attached"}

OPTIONS = (
    Option(
        name="image",
        help="Docker image that contains the server: an image name, or a tar file from `docker "
        "save`. On Kubernetes, an image with sh and nft for partitions.  "
        "[default: an image built from this machine's server]",
        metavar="IMAGE",
        environments=("docker", "kubernetes"),
        looked_at="Image with sh and nft, for partitions on Kubernetes.",
        means={"": "docker"},
    ),
    Option(
        name="compose_project",
        help="Test the running containers of this Docker Compose project.",
        metavar="PROJECT",
        environments=("docker-attached",),
        means=ATTACHED,
    ),
    Option(
        name="labels",
        flag="--label",
        help="Test the running Docker containers or Kubernetes pods that have this label. Can be "
        "repeated.",
        metavar="K=V",
        several=True,
        environments=("docker-attached", "kubernetes"),
        looked_at="Label selector of the Kubernetes pods.",
        means=ATTACHED,
        example="a=b",
    ),
)

"""Redis Cluster and Valkey Cluster as a target."""

from targets.replicated.cluster.target import Cluster

__all__ = ["Cluster"]

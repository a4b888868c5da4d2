"""Attaches to the pods of a Kubernetes deployment.

environment   the environment, which combines the other modules
kubeconfig    resolves a context by kubectl's rules
login         obtains and renews the context's credentials
api           requests to the API server; `client` alone imports the optional library kr8s
objects       the fields of pods and Services that the harness reads
tracker       follows the selected pods and their replacements
access        addresses at which this machine reaches pods; `forwarder` serves port-forwards
network       partitions, through an ephemeral container in each pod
logs          container logs and pod events
permissions   what the cluster allows, for runs and for `harness doctor`
"""

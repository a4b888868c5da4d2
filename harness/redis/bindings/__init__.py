"""The Redis commands for the operations of the workloads in `harness.workloads`."""

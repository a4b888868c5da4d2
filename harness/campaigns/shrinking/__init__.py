"""Minimizes failing simulated runs (`harness shrink`)."""

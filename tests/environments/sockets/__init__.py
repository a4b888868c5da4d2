"""Compares the fault proxy and the simulator with TCP on Linux."""

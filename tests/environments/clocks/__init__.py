"""Compares clock faults, in real time and in the simulator, with what POSIX specifies."""

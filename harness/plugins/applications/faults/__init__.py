"""The faults that act only on an application's connections."""

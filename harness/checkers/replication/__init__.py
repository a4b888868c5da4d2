"""Checkers for replica reads, replica divergence and split brain."""

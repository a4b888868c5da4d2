"""Compares the session state of broken connections with that of their successors."""

"""Finds crashes and errors in the logs of servers."""

"""Checks the recorded commands of an application against a model of the server."""

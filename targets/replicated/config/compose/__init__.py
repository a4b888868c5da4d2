"""Reads the Redis or Valkey deployment that a Compose file describes.

`project` resolves the files as Compose does, `service` finds how a container starts its server, and
`deployment` assigns the roles. Whatever can affect a server and was not used becomes a finding.
Errors and findings never quote a value, because it may be a password.
"""

"""Runs a user's application or client library, records its commands, and checks them."""

"""Tests a user's application: runs it, records its commands, and checks the replies."""

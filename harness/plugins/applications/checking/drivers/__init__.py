"""The checks of a client library, which compare its callers' calls with its traffic."""

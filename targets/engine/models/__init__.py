"""The engine as a model of Redis, with which checkers predict replies."""

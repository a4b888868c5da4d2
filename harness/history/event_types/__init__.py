"""The event types that need a module of their own. `harness.history.events` decodes all types."""

"""The events and the forms in which a history stores an application's traffic."""

"""The forms in which a history stores Redis commands, scripts and dialogues."""

"""The phrases that checks, reports and the terminal share."""

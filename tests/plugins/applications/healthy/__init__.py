"""Programs that handle faults correctly, to find false positives in the application's result."""

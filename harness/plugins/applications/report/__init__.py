"""What reports and the terminal say about an application."""

"""The commands of a background database, and the options for applications."""

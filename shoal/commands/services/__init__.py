"""`shoal service` and `shoal release`."""

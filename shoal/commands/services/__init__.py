"""`shoal service` and `shoal canary`."""

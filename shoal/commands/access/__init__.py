"""`shoal user`, `quota` and `audit`."""

"""A restored database accepts the login that its service has after the restore."""

"""A missing input is not a deletion. Managers judge by these pure functions; clients do for older ones."""

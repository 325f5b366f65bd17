"""`shoal stack`, `plan`, `history` and `rollback`."""

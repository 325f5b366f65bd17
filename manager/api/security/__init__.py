"""Routes of users, quotas and the audit log."""

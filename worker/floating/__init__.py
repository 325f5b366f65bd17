"""A node holds the floating addresses that the leader leases to it (docs/reference/ingress.md)."""

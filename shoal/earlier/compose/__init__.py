"""The first release read some Compose files otherwise; this package finds out where, and what that risks."""

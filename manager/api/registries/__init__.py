"""Before a write, registries are asked about its logins and digests."""

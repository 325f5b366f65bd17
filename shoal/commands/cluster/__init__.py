"""`shoal swarm`, `cluster`, `node` and `notify`."""

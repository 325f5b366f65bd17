"""`shoal upgrade` performs a rolling upgrade of a cluster, one machine after the other."""

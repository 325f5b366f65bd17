"""Read Compose files by the Compose specification, and translate them for a cluster."""

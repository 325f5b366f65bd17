"""Local volumes that are a mount point, or mount a folder or disk of the host, are restored in place."""

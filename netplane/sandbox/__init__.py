"""Plans and builds a container's network namespace, and adopts it after a restart."""

"""What is mounted into a container, and the daemon's view of its files."""

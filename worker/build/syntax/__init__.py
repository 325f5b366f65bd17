"""A Dockerfile's syntax: instructions, stages, mounts, modes and patterns."""

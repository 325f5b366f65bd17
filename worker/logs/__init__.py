"""Reads, follows, rotates and forwards the container logs that conmon writes."""

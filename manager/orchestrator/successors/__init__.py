"""Restarts and updates share these decisions about the successor of a task."""

"""Detectors for faults of a host: clock, memory, identity, and crashes of Shoal itself."""

"""Detectors for the accidents of a host: its clock, memory, identity, and crashes of Shoal itself."""

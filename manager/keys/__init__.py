"""Implements encryption at rest, unlock keys and encrypted streams. It does no I/O."""

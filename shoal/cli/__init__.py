"""Implements the `shoal` command."""

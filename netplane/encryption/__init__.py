"""Encrypts overlay networks with WireGuard between nodes."""

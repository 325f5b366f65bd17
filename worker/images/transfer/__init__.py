"""Pulls and pushes, from and to registries and other nodes."""

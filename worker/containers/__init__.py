"""Runs standalone containers (`docker run` and its kin), which belong to no service."""

"""Reads Compose files, and converts them into the Engine API's specs. It talks to no cluster."""

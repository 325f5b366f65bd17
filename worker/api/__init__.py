"""Serves the node-local Docker Engine API: system, images, containers, volumes."""

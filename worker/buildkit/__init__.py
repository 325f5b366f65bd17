"""Serves BuildKit's protocol as buildx speaks it to an engine's own builder: gRPC on Engine API
connections, on which the client in turn serves its files, secrets and credentials."""

"""Hijacks HTTP connections, for both the Engine API and BuildKit."""

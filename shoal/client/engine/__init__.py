"""Requests to the Engine API, and the connections that carry them."""

"""Serves and calls the cluster port (2377), where nodes ask managers over mutual TLS."""

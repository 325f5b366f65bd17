"""Checks whether the host's other firewalls allow Shoal's traffic, and opens them."""

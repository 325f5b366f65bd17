"""Implements network drivers and local IPAM, and holds the records of cluster networks."""

"""Migrates a Docker swarm to Shoal: read it, write it to the new cluster, compare, cut over."""

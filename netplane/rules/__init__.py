"""Generates Shoal's nftables rules, and manages the host's tables."""

"""Builds netlink messages by hand and sends them in batches, for the hot path.

Everything cold (making bridges and tunnels, listing links) goes through pyroute2 in `netplane.kernel.links`.
"""

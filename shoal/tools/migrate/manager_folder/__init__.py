"""Reads a stopped Docker manager's disk: SwarmKit's store, encrypted in etcd's journal."""

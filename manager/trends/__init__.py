"""Trends are the last day's usage of services and nodes, which managers keep outside of Raft."""

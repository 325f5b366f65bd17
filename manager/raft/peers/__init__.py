"""Raft's members, their messages, and the connections between them."""

"""Clients and managers talk about a stored stack, and about whose it is, in these messages."""

"""Implements service discovery: the DNS zones, and the server that answers from them."""

"""Manages the node's named and anonymous local volumes."""

"""Holds the parts of a node's network plane. Each owns its state; `netplane.plane` wires it."""

"""Layers as tar streams: compressing, reading, unpacking and making them."""

"""The client and the managers agree on these terms of a stack's lease."""

HEADER = "X-Shoal-Lease"
"""A write with `STACK/ID` in this header is made only while that lease is in force."""
DURATION_SECONDS = 10
"""A lease ends by itself so long after its last renewal."""

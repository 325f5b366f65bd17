"""The leader assigns each floating address to one node, by leases (docs/reference/ingress.md).

Candidates report to all managers at once, apart from their sessions, and the leader answers behind a read
barrier. A new leader gives every holder a whole lease.
"""

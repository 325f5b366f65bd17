"""Implements a node's networking: drivers, IPAM, DNS, virtual IPs and the routing mesh.

`plane.py` is what the agent and the daemon call, `model.py` what goes in and out, and `errors.py` what can go
wrong. The network plane knows no tasks, and decides nothing about the cluster (docs/concepts/networking.md).
"""

from cluster.neighbours import share_name

share_name(__name__, __path__)

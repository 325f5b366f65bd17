"""The worker runs one node's containers: agent, task state machine, runtime, images, volumes, logs."""

from cluster.neighbours import share_name

share_name(__name__, __path__)

"""The manager runs Raft, the store, the controllers, the dispatcher, the CA and the cluster's API."""

from cluster.neighbours import share_name

share_name(__name__, __path__)

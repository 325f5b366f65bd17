"""The manager's sockets: the cluster port, its limits, and the routing of requests."""

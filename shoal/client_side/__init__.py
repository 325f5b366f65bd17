"""The deployment that the client carries out itself, write by write. It is frozen: fix it, and add nothing.

It serves dockerd, clusters whose upgrade is not finalized, and stacks that are too large for one request.
Everywhere else the leader carries out a stored deployment (`shoal.deploy`, `manager.deployments`).
"""

"""A project's inputs are found here. `cluster.inputs` decides what becomes of missing ones."""

"""The lists of services, tasks, stacks, nodes, networks, secrets and configs."""

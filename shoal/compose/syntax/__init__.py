"""A Compose file's syntax: YAML with the place of each value, variables, and merging."""

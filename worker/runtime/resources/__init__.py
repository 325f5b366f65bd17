"""A container's cgroups, limits and devices."""

"""A container's GPUs and other devices, by the Container Device Interface."""

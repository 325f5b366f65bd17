"""A command that is given one environment changes no other environment's stack or volumes."""

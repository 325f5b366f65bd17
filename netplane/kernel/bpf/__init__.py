"""Assembles and loads eBPF programs, such as load balancing at connect(), and their maps."""

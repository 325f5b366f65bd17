"""Traces a packet's path through the network plane, step by step, and changes nothing."""

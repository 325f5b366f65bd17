"""Brings a volume, a stack or the cluster back from a backup."""

"""Backs up the cluster's state to an encrypted file, and restores it on a single manager."""

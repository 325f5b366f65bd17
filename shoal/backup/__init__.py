"""Sends backups to a restic repository, and restores them."""

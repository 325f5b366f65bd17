"""This package sends backups to a restic repository, and restores them."""

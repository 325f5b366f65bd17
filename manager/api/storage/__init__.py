"""Routes of volumes, backups and restores."""

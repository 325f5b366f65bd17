"""A database on real folders goes through backups, restores, drains, rejoins, disk losses and rollbacks."""

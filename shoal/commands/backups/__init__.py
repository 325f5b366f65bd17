"""`shoal backup`, and restores."""

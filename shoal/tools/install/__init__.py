"""`shoal install` and `shoal uninstall` set up and remove Shoal as a systemd service."""

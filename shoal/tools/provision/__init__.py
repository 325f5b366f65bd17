"""`shoal node add` installs Shoal on machines over ssh, and joins them to a cluster."""

"""Routes of single containers, and their JSON."""

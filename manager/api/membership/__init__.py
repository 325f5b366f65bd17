"""Routes of the cluster's nodes, settings and format."""

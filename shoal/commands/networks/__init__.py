"""`shoal network`, `ingress` and `certificate`."""

"""Routes of networks, the HTTP ingress, its certificates and floating addresses."""

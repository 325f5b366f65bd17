"""The documents of the OCI image specification: digests, configurations, manifests, layouts."""

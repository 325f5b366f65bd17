"""A client of registries, by the OCI distribution specification."""

"""The demo starts a three-host cluster that runs, scales, serves and heals a real service."""

"""The Python client of Shoal."""

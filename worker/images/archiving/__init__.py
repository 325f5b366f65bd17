"""Image archives: `docker load`, `save` and `import`."""

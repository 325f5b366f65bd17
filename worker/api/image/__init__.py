"""Routes of images, registries and builds."""

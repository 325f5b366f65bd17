"""Builds images from Dockerfiles: it parses them, runs their steps and caches the results."""

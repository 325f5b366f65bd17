"""The nodes' requests about volumes, and live migration."""

"""Commands in running containers (`docker exec`)."""

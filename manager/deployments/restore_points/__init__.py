"""A release backs its stack up before a service with data gets another pulled image."""

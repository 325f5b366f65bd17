"""Running a task on this host: its image, files, container, health and hooks."""

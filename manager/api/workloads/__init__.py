"""Routes of services, tasks and stacks, and of their secrets, images and history."""

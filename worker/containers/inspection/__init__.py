"""What a running container uses and has changed: `docker stats`, `top` and `diff`."""

"""The commands that reach into a task: `exec`, `run`, `cp` and `forward`."""

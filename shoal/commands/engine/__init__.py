"""The commands for one node's engine: `info`, `version`, `ps`, `logs`, `image` and `system`."""

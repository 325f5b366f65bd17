"""What the leader and the agents exchange besides assignments: logs, usage, diagnoses, users."""

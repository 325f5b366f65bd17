"""The operators' tools: they install, examine, upgrade and migrate hosts, and run test clusters."""

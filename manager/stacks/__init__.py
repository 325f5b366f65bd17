"""The stored `Stack` is read, written and migrated here."""

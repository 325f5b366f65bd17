"""A stack gets the data of another stack's backup, as staging gets production's."""

"""Reads the sections of a Compose file into the long form, and converts that into specs."""

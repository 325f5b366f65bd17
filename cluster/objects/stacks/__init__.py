"""The cluster remembers each stack in one object, whose parts are defined here."""

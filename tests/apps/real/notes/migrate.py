"""Brings the database to this version's schema, and refuses a database of a later version."""

import sqlite3
import sys

MIGRATIONS = [
    "CREATE TABLE notes (text TEXT)",
    # Add the next migration here.
]

database = sqlite3.connect("/data/notes.db")
database.execute("PRAGMA journal_mode = WAL")
(applied,) = database.execute("PRAGMA user_version").fetchone()
if applied > len(MIGRATIONS):
    sys.exit(f"the database has schema {applied}, and this version knows only {len(MIGRATIONS)}")
for number, statements in enumerate(MIGRATIONS[applied:], applied + 1):
    print(f"migrating to schema {number}")
    database.executescript(f"BEGIN; {statements}; PRAGMA user_version = {number}; COMMIT")
database.close()

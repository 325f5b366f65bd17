"""Keeps notes in SQLite."""

import sqlite3
from contextlib import closing

from flask import Flask

VERSION = 1

app = Flask(__name__)


def query(statement, *values):
    with closing(sqlite3.connect("/data/notes.db", timeout=20)) as database, database:
        return [row[0] for row in database.execute(statement, values)]


@app.get("/alive")
def alive():
    return "alive\n"


@app.get("/")
def home():
    (count,) = query("SELECT count(*) FROM notes")
    return f"Notes, version {VERSION}: {count} written\n"


@app.get("/notes/")
def notes():
    return query("SELECT text FROM notes")


@app.post("/notes/<text>")
def add(text):
    query("INSERT INTO notes (text) VALUES (?)", text)
    return "noted\n", 201

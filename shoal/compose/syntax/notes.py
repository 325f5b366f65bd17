"""A plan tells a note once. These kinds of text say when a note is the same, and which are exceptions."""


class Note(str):
    """A note stays the same when its key moves to another line or file."""

    identity = ""
    """This is the key and the text of a note that begins with a place."""


class Reminder(Note):
    """Every plan tells this note, as it is about a loss or about what this very deployment does."""


class ForSeveralNodes(Note):
    """This note means nothing in a cluster of one node."""

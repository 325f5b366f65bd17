"""A plan tells a note once. Notes of these two kinds are exceptions."""


class Reminder(str):
    """Every plan tells this note, as it is about a loss or about what this very deployment does."""

    __slots__ = ()


class ForSeveralNodes(str):
    """This note means nothing in a cluster of one node."""

    __slots__ = ()

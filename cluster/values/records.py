"""Templates read these records. They stand apart, as a plain table has rows and needs no template engine."""

from collections.abc import Mapping


class Record(dict[str, object]):
    """A record has fixed fields, as `.Service` does; a plain dict is a map, such as its labels."""


class Sourced(Record):
    """A sourced record is printed as the JSON that it was made from."""

    def __init__(self, fields: Mapping[str, object], source: object) -> None:
        super().__init__(fields)
        self.source = source

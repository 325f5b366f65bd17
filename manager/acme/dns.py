"""The seam to the operator's DNS, which `dns_command` and `dns_update` implement."""

from typing import Protocol


class Dns(Protocol):
    """This protocol sets the records of DNS-01 challenges."""

    async def change(self, name: str, value: str, *, present: bool) -> None:
        """Add or delete one value of a TXT record. Raises NotPublished."""

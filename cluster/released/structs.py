"""A struct whose fields stood in another order in an earlier release has the metaclass `Adaptable`."""

import msgspec


class Adaptable(msgspec.StructMeta):
    """It changes nothing, but lets shoal.released adapt the constructor, which msgspec's own forbids."""

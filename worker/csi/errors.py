"""Declares the error of a call to a CSI driver."""

from cluster.errors import ShoalError


class DriverError(ShoalError):
    """A driver refused or did not answer. `refused`: the failure is final, and nothing was done. `unserved`:
    the driver does not implement the call."""

    def __init__(self, message: str, *, refused: bool = False, unserved: bool = False) -> None:
        super().__init__(message)
        self.refused = refused
        self.unserved = unserved

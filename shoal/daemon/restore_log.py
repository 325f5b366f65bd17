"""shoald logs the restores that leave no record in the cluster's state. The leader logs the others."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

log = logging.getLogger("shoal.operations")


@asynccontextmanager
async def logged_restore(kind: str, **about: str) -> AsyncIterator[None]:
    """Log the start and the outcome of the block."""
    about["kind"] = kind
    log.info("a restore starts", extra=about)
    outcome = {"outcome": "cancelled"}
    try:
        yield
        outcome = {"outcome": "restored"}
    except Exception as error:
        outcome = {"outcome": "failed", "reason": str(error)}
        raise
    finally:
        log.info("a restore has ended", extra=about | outcome)

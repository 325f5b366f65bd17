"""The overview is the one response that holds what the web page and `shoal top` show."""

from typing import TYPE_CHECKING

from cluster import lazy
from manager.overview.rows import Overview

if TYPE_CHECKING:
    from manager.overview.overview import Overviews
else:  # shoald makes overviews only on a worker, and when it is asked
    __getattr__ = lazy.exports(__name__, {"Overviews": "overview"})

__all__ = ["Overview", "Overviews"]

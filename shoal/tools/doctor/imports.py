"""`python -m shoal.tools.doctor.imports` loads all of shoald and its manager, or fails as they do."""

import manager.main
import shoal.daemon.daemon
import shoal.daemon.main

__all__ = ["manager", "shoal"]

"""`python -m shoal.tools.doctor.imports` loads all of shoald and its manager, or fails as they do."""

import gc

from manager.gc_tuning import no_collections

with no_collections():
    import manager.main
    import shoal.daemon.daemon
    import shoal.daemon.main

    if __name__ == "__main__":
        gc.freeze()  # or Python searches all modules for garbage before it exits

__all__ = ["manager", "shoal"]

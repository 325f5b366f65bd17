"""`python -m manager` starts a manager process."""

import sys

from cluster.system.late_imports import postponed
from manager.gc_tuning import no_collections

if __name__ == "__main__":
    with no_collections(), postponed("manager"):
        from manager.main import main
    sys.exit(main())

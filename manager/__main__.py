"""`python -m manager` starts a manager process."""

import sys

from cluster import released
from cluster.system import malloc

if __name__ == "__main__":
    released.forget_names()
    malloc.return_freed_memory()
    from manager.main import main

    sys.exit(main())

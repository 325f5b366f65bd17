"""`python -m manager` starts a manager process."""

import sys

from cluster.system import malloc
from manager import gc_tuning

if __name__ == "__main__":
    malloc.return_freed_memory()
    gc_tuning.keep_collections_short()  # before the imports, which are then set aside without a collection
    with gc_tuning.no_collections():
        from manager.main import main

    sys.exit(main())

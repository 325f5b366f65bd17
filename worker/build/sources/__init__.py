"""Where a build's files come from: contexts, their caches, HTTP and Git."""

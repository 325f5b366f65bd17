"""Docker's client marks a stack's objects with a label. Lists read it here, without loading RBAC."""

STACK = "com.docker.stack.namespace"
"""This label names the stack that an object belongs to."""
IMAGE = "com.docker.stack.image"
"""A stack's service has its image in this label, as the file names it."""
REVISION = "io.shoal.stack.revision"
SEEN = "io.shoal.stack.seen."
"""These record the restarts that `restart: true` asks for. The name of a dependency follows this prefix."""

"""These constants are Docker's and SwarmKit's defaults. Durations are in nanoseconds, sizes in bytes.

`cluster.spec.effective` answers with them where a spec says nothing, and `cluster.spec.stored_form` shows
them. (SwarmKit api/defaults/service.go, dockerd's own for the cluster.)
"""

from cluster.seams import SECOND

CLUSTER_PORT = 2377
"""Managers listen on this TCP port for nodes and for each other."""
DATA_PATH_PORT = 4789
"""This UDP port carries the overlay traffic between containers on different nodes."""
API_PORT, API_TLS_PORT = 2375, 2376
"""The Engine API listens on these TCP ports, plain and TLS, when no port is named."""

STOP_GRACE_PERIOD = 10 * SECOND
RESTART_CONDITION = "any"
RESTART_DELAY = 5 * SECOND
UPDATE_PARALLELISM = 1
SAFE_START_FIRST_PARALLELISM = 3
"""In a safe stack, so many new tasks start beside the old ones."""
UPDATE_MONITOR = 5 * SECOND
UPDATE_FAILURE_ACTION = "pause"
UPDATE_ORDER = "stop-first"

TASK_HISTORY_LIMIT = 5
HEARTBEAT_PERIOD = 5 * SECOND
SNAPSHOT_INTERVAL = 10_000  # entries
LOG_ENTRIES_FOR_SLOW_FOLLOWERS = 500
ELECTION_TICK = 10
HEARTBEAT_TICK = 1
NODE_CERT_EXPIRY = 90 * 24 * 3600 * SECOND

MIN_NODE_CERT_EXPIRY = 3600 * SECOND
MAX_SECRET_SIZE = 500 * 1024
MAX_CONFIG_SIZE = 1000 * 1024

SHARED_DISK = "SHOAL_SHARED_DISK"
"""A playground sets this variable for its daemons, which then have no default marks for free disk space."""

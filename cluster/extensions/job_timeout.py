"""A job's timeout is how long each of its tasks may run before its node stops it as failed."""

from cluster.extensions.options import Extension, Modes, Option, Who
from cluster.extensions.parsers import time
from cluster.seams import SECOND

TIMEOUT = Option(
    "shoal.job.timeout",
    time(zero=False, limit=365 * 86400 * SECOND),
    "Time after which a job's task is stopped and has failed",
    "30m",
    node_feature="job-timeout",
)
JOB_TIMEOUT = Extension("Job timeout", "how-to/jobs.md#time-limit", [TIMEOUT], who=Who.TEAM, modes=Modes.JOBS)

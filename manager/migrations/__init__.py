"""Only this package knows how older formats stored the cluster's state (docs/concepts/versions.md).

A *step* rewrites one old form. It is pure and repeatable, and restarts no task. The *chain* has the steps
from each format to the next.

Invariant: the format's number is written last, so a migration that is cut off runs again from its start.
The steps from the previous format run before the upgrade is finalized, so they write only what the previous
version reads rightly.
"""

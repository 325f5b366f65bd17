"""Judges how far a deployment is, whether it has failed, and what its rollback must leave alone.

A step's *standing* is its progress as read from the cluster, and a *survey* has the standings of all steps.
The *baseline* records which HTTP routes worked before the deployment's first write.

Invariant: a deployment is rolled back only for what it may have broken. A service that was already broken and
is left unchanged, or a route that already failed, causes no rollback.

Waits are timed by the leader's monotonic clock (`stopwatch`), so a wall clock that jumps fails no release.
"""

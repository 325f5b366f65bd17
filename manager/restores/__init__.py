"""Runs restores on the leader. A restore replaces data while the services that use the data are stopped.

Terms:

- The *record* (`Cluster.restore`, a `Restore`) is the stored state of the restore in progress. It lists the
  restore's *steps*, such as writing one volume. A step's *host* is the node that had the data at the backup.
- A service is *held* while a step that names the service is not done: its tasks are stopped, and new tasks
  get no node.
- The *runner* is the manager whose shoald carries out the steps, because only shoald can read a backup
  repository and reach volumes. The leader tells the runner which step is next. A *run* is the id of one
  runner's work on the record.
- The *final check* is a deployment that checks whether the services work after the last step.
- The *origin* is the record's undo log: the state before the restore, and what the restore has changed.
- Replaced data is *set aside*: its node keeps it as a copy, labelled with the origin's *stamp*, which encodes
  the time at which the restore began.
- An *undoing* is a restore that reverts an earlier restore. It is an *abort* if the earlier restore is
  unfinished, and an *undo* if the earlier restore has finished.
- A *release* is a stack's deployment. A database *upgrade* to a new major version runs as a restore within a
  release.

Invariants:

1. A cluster has at most one record, and only the run that the record names may change it.
2. The next step follows from the record and the cluster's state alone. So another leader or another runner
   can continue at any point, and each step must be safe to repeat.
3. No step begins while a held service still has a running task on a node that is up.
"""

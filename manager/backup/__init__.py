"""The managers' side of backups: the schedule, the formats, and a restore's changes to the cluster's state.

Terms:

- The *state file* is the managers' state, encrypted. It has no volume data.
- A *backup* in the repository consists of *parts*: a state file, volumes, database dumps and cluster images.
  Its *manifest* lists the parts. A *restore point* is a backup of one stack from just before a deployment.
- A *run* is one backup, or one *check* of the repository. The *record* `Backups` has the settings, the queued
  and active runs, and the last results.
- The record `Ancestry` says which backups these managers have made. If a cluster is rolled back or
  duplicated, the history of its data branches, and each branch is a *line*. A line's *generation* is a number
  that rises when a user declares the line's data to be the right one, such as by a restore. The line with the
  highest generation takes precedence, and the other lines are *stale*. The *rival* is a backup that other
  managers made under this cluster's id.
- A *restore* is a list of *steps*. The *held* services stay stopped until their data is restored. A
  *rehearsal* simulates a restore on a copy of the state.
- A *claim* records which node has a replica's data. A *mark* identifies a copy of that data (`manager.data`).

Invariant: this package never accesses the repository or a volume. It computes new states and records, and
`shoal.backup` moves the data. Only the module `restore` writes to disk.
"""

"""Stores a cluster's backups in a restic repository. This code runs in a manager's shoald.

Terms:

- The *store* is the place that holds the repository: a folder, an S3 bucket or a server.
- A *backup* consists of *parts*: the managers' state, volumes, database dumps and cluster images. Each part
  is a restic *snapshot*. The *manifest* is a further snapshot that lists the parts. A part's *key*
  identifies the same data across backups.
- A *failed* part should have been stored, but could not be read. *Left-out* data is omitted on purpose.
- A *full backup* covers the cluster. A *restore point* has one stack's data from just before a release.
- A *run* is one backup, or one *check* that reads the repository back. After a backup, the *retention
  policy* decides which old backups *expire*, and are deleted.
- A *capture* reads volumes as of one moment. A large volume is stored as several tar archives, its *layers*,
  which later backups reuse for unchanged files.
- If a cluster's machines are cloned or reverted to VM snapshots, several histories of its data share one
  cluster id. The backups of one history are a *line*.
- A line's *generation* is the time at which a user last chose its data, by a restore or with `shoal backup
  accept`. The line with the highest generation takes precedence. The other lines' backups are *stale*.
- The managers keep a *record* of their own backups. A backup that is missing from the record is *foreign*.
  One foreign backup, the *rival*, is reported to the user.

Invariant: a backup exists only once its manifest is stored, and the manifest is stored after all parts. So a
run may be interrupted at any step without harm to the backups that are kept.

`restoring` restores backups. `manager.backup` has the schedule and the formats.
"""

"""Works out how a restore from a backup affects a stack's jobs, servers and releases.

Here, a *step* is usually a step of a restore, which replaces one volume or loads one database dump. A
*server* is any service that is not a job. A *migration* is a job whose completion other services wait for.

"Undo" has two meanings here. A *job is undone* when a restore has replaced the job's data with data from
before its last run, so that the run's work is lost. To *undo a restore* is to put back the data and specs
that the restore replaced.

Two things make it possible to undo a restore. The restore's *origin* is a record of the state before the
restore, and of what the restore changed. And the replaced data is *set aside*: it is kept as a copy, under an
identifier of the restore that is called its *stamp*.

Invariant: an undone job stays marked as undone (`JobStatus.undone_by`) until it runs again, whether the
restore runs it or a later deployment does.
"""

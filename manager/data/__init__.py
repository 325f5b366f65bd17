"""Tracks where each task's data is, and who writes it (docs/reference/data.md).

A *claim* is the managers' record of which node has a task's data. A *mark* is a node's own record on its copy
of the data, which tells the newest of several copies. A *bundle* is data that must stay on one node because
tasks use it together. A service is *guarded* if it has the data guard.

Invariants for guarded services:

1. A task starts on the newest known copy of its data, or waits and says why (`location`, `newest`). Only a
   user can choose an older copy or an empty volume.
2. Two tasks write the same data at once only if a Compose file or a service's spec asks for it (`writers`).

Admission and the scheduler ask these rules, and `claims` keeps the record. Nodes enforce the second rule
among their own tasks too (`worker.agent.writers`).
"""

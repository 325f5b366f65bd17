"""The orchestrators keep each service's tasks as its spec asks. They run on the leader only.

A *slot* is the place of one replica: a number, or a node for a global service. A *dirty* task was made from
another spec than its service has now.

1. A task is never restarted or changed. It is stopped, and a new task takes its slot.
2. A slot has one task that is meant to run, except while a start-first update or a move replaces that task.
3. Each decision is a pure function of a view and the time, so a new leader goes on where the last one ended.
"""

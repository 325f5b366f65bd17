"""A rolling update replaces the outdated tasks of one service, a few slots at a time.

A slot is *outdated* while its task is not what the service's spec asks for. A slot is *under way* from the
replacement of its task until the new task runs (or has failed) and the update's delay has passed.

Invariant: at most `parallelism` slots are under way. So with stop-first at most that many slots lack a
running task because of the update, and with start-first at most that many slots have two tasks.

An update stores only its status. Everything else is read from the tasks, so a new leader continues it.
`rolling_update.progress` is the entry point.
"""

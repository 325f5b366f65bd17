"""Filters decide who may connect to a task.

Every task with a published port or a route is in the ingress network, which nobody chose to share. The *wall*
on that link lets in only the nodes, and tasks of the same stack that reach the task by another network too. A
*policy* then limits who reaches which port, by any link. Both are rules in the receiver's namespace, so they
hold whichever way a packet takes.
"""

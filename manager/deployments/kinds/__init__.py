"""One module for each kind of object that a deployment's step can change (`steps.Kind`).

To *draft* a step is to compare the wanted object with the stored one. To *apply* it is to make its write, and
to *undo* it is to take that write back. Its *standing* says whether the cluster has caught up with the write.

Invariant: these functions change the cluster only through the transaction that they are given, and keep no
state of their own. So the planner can run them on a copy of the state, and any leader can continue a step.
"""

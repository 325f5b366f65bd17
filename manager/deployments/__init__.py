"""A deployment brings a stack to the wanted state. It is planned, stored, and then carried out by the leader.

A *step* creates, changes, keeps or removes one object, such as a service or a network. A *release* is a
deployment in the stack's history. `Deployment.policy` gives the rules for each kind of deployment.

Invariants:

1. A stack has at most one active deployment.
2. A step's write and the step's new state are one transaction. So a new leader continues a deployment without
   repeating or missing a write.
3. `planner` tries each step on a copy of the state, with the functions that later carry it out. So a refusal
   that follows from the planned state comes before anything has changed.

`submission` checks and stores a plan, `decide` chooses what happens next, and `controller` writes it.
"""

"""A deployment is planned as a list of steps, stored, and carried out by one controller on the leader.

`planner` makes the steps by applying them to a copy of the state, with the functions that the controller
uses later. `steps` has these for each kind of object. `decide` says which step is due, and how it all ends.
"""

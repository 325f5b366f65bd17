"""Runs a task on this node: its image, files, container, checks and hooks.

1. A task is reported as running only after its awaited ports listen and its checks have passed.
2. The node does not infer a service's role. The managers send what they expect with the task
   (`Task.expectation`), and the node compares that with what it observes.
"""

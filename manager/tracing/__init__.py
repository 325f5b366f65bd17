"""Managers trace what happens in the cluster, and send the spans to a collector.

A service stores the `traceparent` of the request that wrote it and hands it to its new tasks. So a trace
reaches the nodes with the tasks, and survives a change of leader. `operation_log` writes the larger
operations to the log, with or without a collector.
"""

"""Backs a stack up before a deployment changes the image of a service that has data.

A *restore point* is that backup. It is taken only for a stack with the safe defaults
(`x-shoal: {defaults: safe}`), and only for images from a registry, not for those that `shoal deploy` builds.
A *run* is one attempt at a backup in the cluster's queue of backups. A *release* is a deployment in the
stack's history, and its *steps* each change one object.

Invariant: a deployment with a restore point changes no object until the backup is stored. It only pulls
images. If the backup fails, the deployment fails.

`planning` decides whether to take a restore point, `taking` requests it, and `reporting` describes it to
users.
"""

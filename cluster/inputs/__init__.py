"""Keeps a deployment from losing settings because a file or variable is missing on the deploying machine.

Terms:

- An *input* is something that the Compose files use but do not contain: a variable, an env file, the file
  behind a secret or config, a bind-mounted project file or folder, an override file, or Git-ignored files
  that a build reads. Only names are recorded, never values (`Input`).
- A *key* is a part of a service that gets its value from an input: a field such as `deploy.replicas`, the
  name of an environment variable, or the path of a file in the container. The input *feeds* the key.
- A *checkout* is one copy of the project, from which a client deploys.
- A *source* is where a key's value came from: Git, the cluster (`shoal env`), or one checkout's shell or
  untracked file.
- A stack's *history* has a *record* of each input that each of its services has had.
- The *wanted* spec is the spec being deployed. To *keep* a key is to copy its deployed value into that spec.
- A *gap* is the text that shows an unset variable, such as `app:@db` for `app:${PASSWORD}@db` (`gaps`).
- A *finding* is what was decided about one input of one service (`findings`).

Invariant: a missing input is not a deletion. A key counts as deleted only if the client can read a source
that the key came from. Otherwise the key is kept, or the deployment is refused unless the user allows the
loss (`rule`). Minor losses are only reported, as when a field that the plan shows falls back to its default.

All functions are pure. The managers run them. If the managers' version is too old, the client runs them.
"""

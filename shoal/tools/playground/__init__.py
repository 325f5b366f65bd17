"""A playground is a cluster on one Linux machine: each host is a set of namespaces with its own `shoald`.

What exists is found from the running processes, not from a record. So `down` also clears an interrupted
`up`, and `up` continues from a playground that is half-made or switched off.
"""

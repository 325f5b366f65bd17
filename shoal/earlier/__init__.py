"""Behaviour that exists only for earlier releases or for dockerd.

| here | for |
|---|---|
| `compose/`, `new_reading` | Compose files that the first release read otherwise |
| `older_managers` | managers that lack an option or a route |
| `upgrade/` | upgrades from earlier releases, and the way back |

Today's features call into it, and add nothing here. Released Python names are kept by `shoal.released`.
`cluster.earlier_messages` reads the sentences of earlier releases, as the client and daemons need that too.
"""

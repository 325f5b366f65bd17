"""These adapters keep code that was written for earlier releases working. Nothing else in Shoal uses them.

`cluster/released.txt` says which name has which adapter. `adapting` and `calls` carry out its lines, and the
other modules have what a line can't say. Those may reach into private parts; mypy checks them.
"""

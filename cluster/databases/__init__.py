"""All that Shoal knows about particular database servers. Pure.

Terms. An *engine* is a kind of server, such as PostgreSQL. Forks that share files and a protocol are one
engine: MySQL and MariaDB, or Redis and Valkey. A *client* only talks to a server, perhaps from the server's
own image. *Evidence* is whatever tells an engine: a label, a command, an image, a process or a file.

Invariant. Each fact about an engine stands once, in its row of `table.ENGINES`, and only `recognition` turns
evidence into an engine. No other package recognises a database by an image, program, file or port.
"""

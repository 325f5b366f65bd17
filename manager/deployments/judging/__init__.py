"""These modules judge a deployment: its deadlines, its routes, what its rollback keeps, and how it ends."""

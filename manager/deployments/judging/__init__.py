"""These modules judge a deployment: its progress, deadlines and routes, what its rollback keeps, and its end."""

"""These modules judge a deployment: its progress, deadlines and routes, what stays, and how it ends."""

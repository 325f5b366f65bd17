"""Network policies decide who may connect to a task, and keep teams from each other and from metrics."""

"""Holds the proxy processes that relay connections, and their supervisors."""

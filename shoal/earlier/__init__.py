"""Behaviour that exists only for earlier releases or for dockerd: their files, command lines and managers.

Today's features call into it, and add nothing here. Released Python names are kept by `shoal.released`.
"""

"""The machine that Shoal runs on: its programs, its Python, its clock and its kernel."""

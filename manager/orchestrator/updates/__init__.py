"""Rolling updates and canaries, and what makes them wait."""

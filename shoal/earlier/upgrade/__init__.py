"""What each earlier release knows and does otherwise, for an upgrade from it and for the way back."""

"""These modules say what a restore means for the releases of a stack."""

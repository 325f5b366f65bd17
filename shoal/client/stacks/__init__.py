"""Names, lists and removes the objects of a stack."""

"""The managers decide which digest each image name has in a stack."""

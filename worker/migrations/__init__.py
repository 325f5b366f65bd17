"""Only this package knows the forms in which earlier versions of Shoal left a node's data root."""

"""The commands of `shoal`, by subject. `shoal.cli.main` loads each when it is called."""

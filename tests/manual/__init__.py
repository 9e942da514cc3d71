"""Checks of the manual against the repository and the binary. `run` is the entry point."""

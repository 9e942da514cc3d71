"""Measures a stretched pool with real daemons in network namespaces. Start it with `run`."""

"""A Cinder volume driver for Ashlar."""

__version__ = "0.1.0"

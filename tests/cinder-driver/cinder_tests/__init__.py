"""Tests of the Cinder driver in a real Cinder."""

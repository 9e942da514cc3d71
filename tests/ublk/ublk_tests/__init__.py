"""Tests of `volume attach --device` with a real kernel."""

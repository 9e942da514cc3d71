"""Tests of the volume API's notifications and image cache against the real services."""

"""Tests of Horizon and OpenTofu in front of Ashlar's volume API."""

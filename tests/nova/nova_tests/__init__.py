"""Tests of Ashlar as the block storage of a real Nova."""

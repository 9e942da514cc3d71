"""The soak, which docs/testing.md describes. It builds on the helpers of the release test."""

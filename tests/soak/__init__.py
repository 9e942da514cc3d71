"""The soak, which docs/internals/testing.md describes. It builds on the helpers of the release test."""

"""The driver behind `./check`. `steps` lists what there is to run, and docs/internals/testing.md explains the tiers."""

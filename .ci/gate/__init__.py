"""The driver behind `./check`. `steps` lists what there is to run, and docs/testing.md explains the tiers."""

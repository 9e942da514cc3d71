"""Tests of the NVMe/TCP front end with the initiator of Linux. tests/nvme/run starts them."""

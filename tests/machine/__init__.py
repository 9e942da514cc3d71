"""An emulated Linux host, for tests that need a kernel with an iSCSI initiator and device mapper."""

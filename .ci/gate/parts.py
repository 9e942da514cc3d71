"""The parts of the system that steps watch. They name packages where they can, so that a new dependency counts too."""

from .model import Files

PRODUCT = Files(("ashlar",), ("admin/dashboard/dist/",))

STORAGE = Files(("ashlar-osd", "ashlar-mds", "ashlar-client"))
GATEWAY = Files(("ashlar-gateway",))
API_DAEMON = Files(paths=("admin/daemon/", "lib/system/", "admin/deploy/src/config.rs", "cli/src/daemon/"))
VOLUME_API = Files(("ashlar-volume-api", "ashlar-mds-core")) | API_DAEMON

SUITE_SUPPORT = Files(paths=(".ci/packages", "tests/isolation", "tests/polling.py", "tests/manual/"))
"""What the suites in tests/ share."""

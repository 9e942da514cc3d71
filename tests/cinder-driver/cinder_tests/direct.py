"""A second instance of the driver in the tests' process, which reads Cinder's database."""

import pkgutil
from typing import Any

from cinder import context, objects
from cinder.volume.configuration import Configuration
from oslo_config import cfg

from . import stack

# Cinder's modules use these classes while they are imported.
objects.register_all()
AshlarDriver = pkgutil.resolve_name(stack.documented_backend()["volume_driver"])


def start_driver(**changes: str | None) -> Any:
    section = "direct"
    options = {key: value for key, value in (stack.documented_backend() | changes).items() if value is not None}
    cfg.CONF([stack.CONFIG, f"--config-file={stack.site.configure('direct.conf', {section: options})}"])
    driver = AshlarDriver(configuration=Configuration(AshlarDriver.get_driver_options(), section), host="cinder@ashlar")
    driver.do_setup(None)
    driver.check_for_setup_error()
    return driver


def record(volume: str) -> Any:
    return objects.Volume.get_by_id(context.get_admin_context(), volume)

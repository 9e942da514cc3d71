"""The options in a backend's section of cinder.conf."""

from cinder import exception
from cinder.volume.configuration import Configuration
from keystoneauth1 import loading
from oslo_config import cfg

from .api import Api

REQUEST_TIMEOUT_SECONDS = 50

OPTIONS = [
    # The catalog is no help: if Ashlar shares the cloud's Keystone, it names Cinder itself.
    cfg.URIOpt("ashlar_api_url", schemes=["http", "https"], help="URL of Ashlar's volume API, ending in /v3."),
    cfg.ListOpt(
        "ashlar_pools",
        help="Pools to offer to the scheduler. The default is those that are as safe as the default pool, or in use.",
    ),
    cfg.StrOpt("ashlar_protocol", default="iscsi", choices=["iscsi", "nvme"], help="Protocol of new volumes."),
    cfg.IntOpt("ashlar_operation_timeout", default=600, min=1, help="Seconds to wait for a task in Ashlar."),
]


def connect(configuration: Configuration) -> Api:
    section = configuration.config_group
    loading.register_auth_conf_options(cfg.CONF, section)
    loading.register_session_conf_options(cfg.CONF, section)
    auth = loading.load_auth_from_conf_options(cfg.CONF, section)
    for option, value in (("ashlar_api_url", configuration.ashlar_api_url), ("auth_type", auth)):
        if not value:
            raise exception.InvalidInput(reason=f"{option} is missing from [{section}] in cinder.conf")
    timeout = cfg.CONF[section].timeout or REQUEST_TIMEOUT_SECONDS
    session = loading.load_session_from_conf_options(cfg.CONF, section, auth=auth, timeout=timeout)
    return Api(session, configuration.ashlar_api_url, configuration.ashlar_operation_timeout)

"""Runs cinder-volume with QEMU's initiator in place of os-brick's, for the copies that Cinder makes itself."""

from cinder.cmd import volume
from os_brick.initiator import connector

from . import initiator

if __name__ == "__main__":
    connector.get_connector_properties = lambda *_, **__: initiator.connector(initiator.CONTROLLER)
    connector.InitiatorConnector.factory = lambda *_, **__: initiator.CopyingConnector()
    volume.main()

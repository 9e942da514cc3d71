"""A backend with ashlar_protocol = nvme."""

from cinder import exception
from os_brick.initiator.connectors.nvmeof import NVMeOFConnProps

from . import initiator, stack
from .case import HOST, Case, volume_type
from .direct import record, start_driver

NQN = "nqn.2026-12.example:One"


class Nvme(Case):
    def test_a_volume_keeps_its_protocol_until_it_is_retyped(self) -> None:
        volume = record(self.volume(volume_type=volume_type()))
        driver = start_driver(ashlar_protocol="nvme")
        with self.assertRaises(exception.InvalidConnectorException):
            driver.validate_connector(initiator.connector("one"))
        connector = initiator.connector("one") | {"nqn": NQN}
        self.assertEqual(driver.initialize_connection(volume, connector)["driver_volume_type"], "iscsi")
        driver.terminate_connection(volume, connector)

        driver.retype(None, volume, volume.volume_type, {}, {"host": HOST})
        connection = driver.initialize_connection(volume, connector)
        self.assertEqual(connection["driver_volume_type"], "nvmeof")
        [target] = NVMeOFConnProps(connection["data"]).targets
        [subsystem] = stack.ashlar("nvme", "subsystems")
        self.assertEqual((target.nqn, target.host_nqn), (subsystem["nqn"], NQN))
        self.assertEqual([f"{each.address}:{each.port}" for each in target.portals], subsystem["portals"])
        driver.terminate_connection(volume, {"nqn": NQN})
        self.assertEqual(stack.ashlar("nvme", "subsystems"), [])

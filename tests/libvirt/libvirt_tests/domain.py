"""The manual's domain `guest1`: a kernel and busybox, which take commands on a serial port."""

import socket

from cloud.processes import TIMEOUT_SECONDS
from machine.guest import KERNEL_OPTIONS

from .host import HOME, shell

DEFINITION = """\
<domain type='qemu'>
  <name>guest1</name>
  <memory unit='MiB'>256</memory>
  {additions}
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <kernel>{home}/vmlinuz</kernel>
    <initrd>{home}/initrd</initrd>
    <cmdline>{options}</cmdline>
  </os>
  <features><acpi/></features>
  <on_reboot>destroy</on_reboot>
  <devices>
    <serial type='file'><source path='/var/log/libvirt/console.log' append='on'/></serial>
    <serial type='tcp'><source mode='connect' host='127.0.0.1' service='{port}'/></serial>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
</domain>
"""


class Domain:
    def __init__(self, additions: str) -> None:
        """Defines the domain without disks, and does not start it."""
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(TIMEOUT_SECONDS)
        port = self._listener.getsockname()[1]
        definition = DEFINITION.format(additions=additions, home=HOME, options=KERNEL_OPTIONS, port=port)
        (HOME / "guest1.xml").write_text(definition)
        shell("virsh define --validate guest1.xml")

    def wait_for_boot(self) -> None:
        with self._listener.accept()[0] as connection:
            connection.settimeout(TIMEOUT_SECONDS)
            self._port = connection.makefile("rw")
        self.finish()

    def begin(self, command: str) -> None:
        print(command, file=self._port, flush=True)

    def finish(self) -> str:
        output = ""
        while not (line := self._port.readline()).startswith("exit status"):
            if not line:
                raise ConnectionError(f"the guest has stopped:\n{output}")
            output += line
        if line != "exit status 0\n":
            raise RuntimeError(f"a command failed in the guest:\n{output}{line}")
        return output.strip()

    def run(self, command: str) -> str:
        self.begin(command)
        return self.finish()

    def remove(self) -> None:
        self._listener.close()
        shell("virsh undefine guest1; for name in $(virsh list --name); do virsh destroy $name; done")

"""The pages of docs/start, from empty hosts to a replaced disk under a running guest.

A boot sector stands in for Debian's image, a shared directory for the network share, and aiosmtpd for the mail server.
"""

import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from checks import eventually, require
from container import SHARE, Container
from dashboard_client import DashboardClient
from reader import Reader
from shell import artifact, run
from testbed import NBD_PORT, booted_hosts

DISK_BYTES = 4 << 30
MAIL_SERVER = "mail.example.org"
MAIL_ADDRESS = "10.0.0.1"
REPOSITORY = "/var/lib/ashlar/backups"
# The guest counts its writes in its second sector.
COUNTER_OFFSET = 512


@contextmanager
def mail_server(hosts: list[Container]) -> Iterator[Path]:
    """Only these hosts resolve its name and trust its certificate. Yields the file of the messages that it gets."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        request = f"req -x509 -newkey rsa:2048 -nodes -subj /CN={MAIL_SERVER} -keyout {name}/key.pem"
        extensions = f"-addext subjectAltName=DNS:{MAIL_SERVER} -addext basicConstraints=CA:FALSE"
        run("openssl", *request.split(), *extensions.split(), "-out", directory / "cert.pem")
        for host in hosts:
            shutil.copy(directory / "cert.pem", host.root / "usr/local/share/ca-certificates/mail.crt")
            host.run(f"update-ca-certificates && echo {MAIL_ADDRESS} {MAIL_SERVER} >>/etc/hosts")
        for file in (directory / "password", hosts[0].root / "root/smtp-password"):
            file.write_text("a password for the test\n")
        (directory / "received").touch()
        command = ("/usr/bin/python3", "-B", "cli/tests/process/support/receivers.py", name, MAIL_ADDRESS)
        with subprocess.Popen(command) as server:
            try:
                eventually(lambda: require((directory / "ports.json").exists(), "the mail server has not started"))
                yield directory / "received"
            finally:
                server.kill()


def provide_image(host: Container) -> None:
    home = host.root / "root"
    run("as", "--32", "-o", home / "guest.o", "tests/proxmox/guest.s")
    run("ld", "-m", "elf_i386", "-Ttext=0x7c00", "--oformat=binary", "-o", home / "guest", home / "guest.o")
    host.run("cd && truncate --size=64M guest && qemu-img convert -f raw -O qcow2 guest debian.qcow2")


def writes_in(host: Container, volume: str) -> int:
    """How many writes of the guest an attached volume or snapshot holds."""
    dump = host.run(f"qemu-io -r -f raw -c 'read -v {COUNTER_OFFSET} 4' nbd://127.0.0.1:{NBD_PORT}/{volume}")
    return int.from_bytes(bytes.fromhex("".join(dump.split()[1:5])), "little")


def require_guest_writes(host: Container) -> int:
    before = writes_in(host, "web")
    eventually(lambda: require(writes_in(host, "web") > before, "the guest does not write"))
    return before


def find(pattern: str, text: str) -> str:
    match = re.search(pattern, text)
    assert match, f"{pattern} is not in:\n{text}"
    return match[1]


def install(hosts: list[Container]) -> None:
    for host in hosts:
        shutil.copy(artifact("ashlar_*.deb"), host.root / "root")
    password = find(r"OS_PASSWORD=(\S+)", Reader("docs/start/install.md", hosts).follow())
    eventually(lambda: find(r"(default) \(3 copies on different hosts\)", hosts[0].run("ashlar status")))
    for host in hosts:
        eventually(lambda: DashboardClient(host, password))  # noqa: B023


def start_guest(hosts: list[Container]) -> None:
    provide_image(hosts[0])
    Reader("docs/start/guest.md", hosts).follow()
    require_guest_writes(hosts[0])
    for command in ("ashlar top", "ashlar volume list", "ashlar df"):
        hosts[0].type(command)


def wait_for_new_api(host: Container) -> None:
    """All instances restart together, and a command that needs one is refused meanwhile."""
    restart = r"(?s)configuration has changed.*(serving the volume API)"
    eventually(lambda: find(restart, host.run("journalctl --unit=ashlar-api --output=cat")))


def protect(hosts: list[Container], mail: Path) -> None:
    admin, page = hosts[0], Reader("docs/start/protect.md", hosts)
    page.follow(until="ashlar snapshot list")
    snapshot = eventually(lambda: find(r"(web@hourly-\S+) .* available", admin.run("ashlar snapshot list web")))
    require_guest_writes(admin)
    newest = writes_in(admin, "web")
    page.follow(until="virsh start", own={"web@hourly-20270115T080000Z": snapshot})
    require(0 < writes_in(admin, "web") < newest, "the volume has not returned to its snapshot")

    page.follow(until="sed")
    for host in hosts:
        host.type(f"mkdir {REPOSITORY} && mount --bind {SHARE} {REPOSITORY}")
    admin.type(f"chown ashlar {REPOSITORY}")
    before = require_guest_writes(admin)
    page.follow(until="ashlar schedule create nightly")
    for host in hosts:
        wait_for_new_api(host)
    backup = find(r"backup (\w{8})\S+ of web created", page.follow(until="ashlar backup restore"))
    after = writes_in(admin, "web")
    page.follow(own={"5f0c2a9e": backup})
    admin.type("ashlar volume attach web-copy")
    require(before < writes_in(admin, "web-copy") <= after, "the restored volume is not as of its backup")

    # Any host's API may have to run the schedule, in a repository that another has written.
    admin.type("ashlar schedule run nightly")
    eventually(lambda: find(r"last run .*(\d) created.* 0 failed", admin.run("ashlar schedule show nightly")))
    for host in hosts:
        host.type(f"cd / && setpriv --reuid=ashlar --regid=ashlar --clear-groups du -s {REPOSITORY}")
        host.type("ashlar backup create web")
    eventually(lambda: find(r"(last success) +\d", admin.run("ashlar schedule show metadata")))
    require(mail.read_text(), "no test message has arrived")


def require_mail(mail: Path, pattern: str) -> None:
    eventually(lambda: find(pattern, "\n".join(json.loads(line)["body"] for line in mail.read_text().splitlines())))


def replace_disk(hosts: list[Container], mail: Path) -> None:
    admin, victim = hosts[:2]
    before = require_guest_writes(admin)
    victim.break_disk()
    eventually(lambda: find(r"check +(OSD_\w+) osd.2\n +means +a copy is", admin.run("ashlar health", succeeds=False)))
    require_mail(mail, r"(osd\.2)")
    admin.type("ashlar health", succeeds=False)
    require(require_guest_writes(admin) > before, "the guest has lost writes")

    victim.swap_disk()
    Reader("docs/start/disk.md", hosts).follow()
    status = json.loads(admin.run("ashlar status --json"))
    require([osd["id"] for osd in status["osds"]] == [1, 3, 4], f"the OSDs are {status['osds']}")
    victim.run("systemctl is-enabled ashlar-osd@2", succeeds=False)
    require_guest_writes(admin)
    admin.type("ashlar scrub --deep --wait")


def main() -> None:
    with booted_hosts(3, DISK_BYTES) as hosts, mail_server(hosts) as mail:
        install(hosts)
        start_guest(hosts)
        protect(hosts, mail)
        replace_disk(hosts, mail)
    print("All commands of docs/start have worked.")


if __name__ == "__main__":
    main()

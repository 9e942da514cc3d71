"""Starts a cluster and libvirtd, and runs the tests. The namespaces of tests/libvirt/run end both."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from cloud.processes import Site
from cloud.suite import run_tests

from .host import CLUSTER, HOME, shell

QEMU_CONF = f"""\
user = "root"
group = "root"
security_driver = "none"
remember_owner = 0
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
nbd_tls_x509_cert_dir = "{HOME}/certificates"
"""


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", "--mkdir", *arguments], check=True)


def start_libvirtd(site: Site, packages: Path) -> None:
    """Runs it in a throwaway overlay of `packages` that shares the home directory, and puts virsh on the PATH."""
    root, changes = HOME / "root", HOME / "changes"
    mount("-t", "tmpfs", "tmpfs", changes)
    for directory in (changes / "upper", changes / "work", HOME / "bin", HOME / "certificates"):
        directory.mkdir()
    mount("-t", "overlay", "-o", f"lowerdir={packages},upperdir={changes}/upper,workdir={changes}/work", "none", root)
    for shared in ("/proc", "/sys", HOME):
        mount("--bind", shared, f"{root}{shared}")
    mount("--bind", site.logs, root / "var/log/libvirt")
    (root / "etc/libvirt/qemu.conf").write_text(QEMU_CONF)
    (root / "etc/libvirt/libvirtd.conf").write_text('auth_unix_rw = "none"\n')

    virsh = HOME / "bin/virsh"
    virsh.write_text(f'#!/bin/sh\nexec chroot "{root}" env --chdir="$PWD" /usr/bin/virsh "$@"\n')
    virsh.chmod(0o755)
    os.environ["PATH"] = f"{virsh.parent}:{os.environ['PATH']}"
    site.start("libvirtd", "chroot", root, "/usr/sbin/libvirtd")
    site.wait("libvirtd", lambda: subprocess.run([virsh, "list"], capture_output=True).returncode == 0)
    print(shell("virsh version"), flush=True)


def main(packages: str, kernel: str, initrd: str, logs: str, pattern: str) -> bool:
    site = Site(HOME, Path(logs))
    shutil.copy(kernel, HOME / "vmlinuz")
    shutil.copy(initrd, HOME / "initrd")
    site.run("ashlar", "ashlar", "up", "--osd-size=1GiB")
    try:
        start_libvirtd(site, Path(packages))
        return run_tests(Path(__file__).parent, pattern)
    finally:
        shutil.copytree(CLUSTER / "logs", site.logs / "ashlar")


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]))

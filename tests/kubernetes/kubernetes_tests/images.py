"""Builds the container images and fills containerd's store on the host, where unpacking is not emulated."""

import hashlib
import json
import re
import shutil
import subprocess
from pathlib import Path

import yaml
from cloud.processes import Site
from machine.guest import HOST_ADDRESS
from manual.pages import ROOT

from . import real_sidecars
from .api import Object
from .real_sidecars import CHART

REGISTRY = "registry.test"
TOOLS = f"{REGISTRY}/tools:1"
RELAY_PORT = 10000
# These save emulated CPU time.
GO_SETTINGS = ("GOGC=400", "GODEBUG=asyncpreemptoff=1")
VERSION: str = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]


def which(program: str) -> Path:
    path = shutil.which(program)
    assert path, f"{program} is not on the PATH"
    return Path(path)


def _build_ashlar(site: Site, archive: Path) -> str:
    """Returns the name that the image has in the archive."""
    prefix = site.directory / "prefix"
    documents = prefix / "share/doc/ashlar"
    documents.mkdir(parents=True)
    (prefix / "bin").mkdir()
    (prefix / "libexec/ashlar").mkdir(parents=True)
    (prefix / "libexec/ashlar/ashlar-chaos").touch()
    (prefix / "share/ashlar/manual").mkdir(parents=True)
    shutil.copy(ROOT / "LICENSE", documents)
    (documents / "third-party-notices.gz").touch()
    (documents / "sbom.cdx.json").write_text('{"components": []}')
    site.run("strip", "strip", "-o", prefix / "bin/ashlar", which("ashlar"))
    site.run("image", ROOT / "packaging/image", prefix, VERSION, archive, SOURCE_DATE_EPOCH="0")
    return f"ashlar:{VERSION}"


def _add_image(layout: Path, tree: Path, names: list[str], entry_point: list[str], *environment: str) -> Object:
    """Writes an image of one layer into `layout`, and returns its entry for the manifest."""
    layer = Path(shutil.make_archive(str(layout / tree.name), "tar", tree))
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.read_bytes()).hexdigest()}"]}
    config = {"Entrypoint": entry_point, "Env": ["PATH=/bin", *environment]}
    file = layout / f"{entry_point[0]}.json"
    file.write_text(json.dumps({"architecture": "amd64", "os": "linux", "config": config, "rootfs": rootfs}))
    return {"Config": file.name, "RepoTags": names, "Layers": [layer.name]}


def _build_tools(site: Site, root: Path, sidecars: Path | None, archive: Path) -> None:
    """Packs the images of test pods and of the sidecars in the format of `docker save`."""
    tree, layout = site.directory / "tools", site.directory / "tools-image"
    libraries = subprocess.check_output(
        ("chroot", root, "/lib64/ld-linux-x86-64.so.2", "--list", "/usr/bin/socat"), text=True
    )
    for path in ("/bin/busybox", "/bin/socat", *re.findall(r"/\S+", libraries)):
        subprocess.run(("install", "-D", f"{root}{path}", f"{tree}{path}"), check=True)
    subprocess.run(("chroot", tree, "/bin/busybox", "--install", "-s", "/bin"), check=True)
    shutil.copy(ROOT / "tests/kubernetes/sidecar", tree / "bin")
    manifest = [_add_image(layout, tree, [TOOLS], ["sleep", "1d"])]
    if sidecars:
        for image in real_sidecars.IMAGES:
            program = real_sidecars.program_of(image)
            tree = site.directory / program
            subprocess.run(("install", "-D", sidecars / program, tree / "bin" / program), check=True)
            manifest.append(_add_image(layout, tree, [image], [program], *GO_SETTINGS))
    else:
        relay = (f"HOST_ADDRESS={HOST_ADDRESS}", f"RELAY_PORT={RELAY_PORT}")
        manifest.append(_add_image(layout, tree, real_sidecars.IMAGES, ["sidecar"], *relay))
    (layout / "manifest.json").write_text(json.dumps(manifest))
    shutil.make_archive(str(archive.with_suffix("")), "tar", layout)


def build_store(site: Site, root: Path, sidecars: Path | None) -> Path:
    """Runs the containerd of `root`, and returns the directory to mount at /var/lib/containerd."""
    scratch = site.directory / "containerd"
    scratch.mkdir()
    ashlar = _build_ashlar(site, scratch / "ashlar.tar")
    _build_tools(site, root, sidecars, scratch / "tools.tar")
    (scratch / "config.toml").write_text(
        'version = 2\nroot = "/run/store"\n'
        'disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]'
    )
    mounts = 'mount --bind "$1" "$0/run" && mount -t proc proc "$0/proc" && shift && exec chroot "$0" "$@"'
    inside: tuple[str | Path, ...] = ("unshare", "--mount", "sh", "-c", mounts, root, scratch)
    site.start("containerd", *inside, "containerd", "--config=/run/config.toml")
    site.wait("containerd", (scratch / "containerd/containerd.sock").exists)
    # CRI cannot use an image that also has a name without a registry.
    rename = (f"tag {ashlar} {REGISTRY}/{ashlar}", f"remove {ashlar}")
    for command in ("import /run/tools.tar", "import /run/ashlar.tar", *rename):
        site.run("ctr", *inside, "ctr", "--namespace=k8s.io", "images", *command.split())
    site.kill("containerd")
    return scratch / "store"

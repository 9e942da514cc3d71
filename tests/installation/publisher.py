"""A repository of packaging/repository, with a key and a web server of its own."""

import functools
import shutil
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from shell import artifact, run

KEY = "packages@test.invalid"
PROGRAMS = ("bin/ashlar", "libexec/ashlar/ashlar-chaos")
PORT = 8080


class Publisher:
    def __init__(self, directory: Path, address: str) -> None:
        self.directory, self.site, self.url = directory, directory / "site", f"http://{address}:{PORT}"
        self.gnupg = ("env", f"GNUPGHOME={directory}/gnupg")
        (directory / "gnupg").mkdir(mode=0o700)
        self.create_key(KEY, "rsa3072")

    def create_key(self, name: str, algorithm: str, usage: str = "sign") -> None:
        run(*self.gnupg, "gpg", "--batch", "--passphrase=", "--quick-generate-key", name, algorithm, usage)

    def publish(self, *packages: Path, key: str = KEY, succeeds: bool = True) -> str:
        options = ("--key", key, "--url", self.url)
        return run(*self.gnupg, "packaging/repository", *options, self.site, *packages, succeeds=succeeds)

    @contextmanager
    def replaced(self, name: str, old: bytes, new: bytes) -> Iterator[None]:
        """Changes a published file for a while."""
        (path,) = self.site.glob(name)
        original = path.read_bytes()
        assert old in original, f"{path} lacks {old!r}"
        path.write_bytes(original.replace(old, new, 1))
        yield
        path.write_bytes(original)

    def small_packages(self, version: str, architecture: str) -> tuple[Path, Path]:
        """Returns a Debian package and an RPM with the real units and scripts, around a program without code."""
        cpu = {"amd64": "x86_64", "arm64": "aarch64"}[architecture]
        work = Path(tempfile.mkdtemp(dir=self.directory))
        prefix = self.prefix(work)
        (work / "empty.s").write_text(".globl _start\n_start:\n")
        run(f"{cpu}-linux-gnu-as", "-o", work / "empty.o", work / "empty.s")
        for program in PROGRAMS:
            run(f"{cpu}-linux-gnu-ld", "-o", prefix / program, work / "empty.o")
        for kind in ("deb", "rpm"):
            run(f"packaging/{kind}", prefix, version, work / f"package.{kind}", architecture)
        return work / "package.deb", work / "package.rpm"

    def prefix(self, work: Path) -> Path:
        """The files of packaging/stage without the programs, and with little documentation."""
        skipped = [f"--exclude={name}" for name in (*PROGRAMS, "docs", "manual", "man1/ashlar-*")]
        unpacked = self.directory / "prefix"
        if not unpacked.exists():
            unpacked.mkdir()
            run("tar", "-xf", artifact("*.tar.gz"), "-C", unpacked, "--strip-components=1", *skipped)
        return Path(shutil.copytree(unpacked, work / "prefix"))


@contextmanager
def publisher(address: str = "127.0.0.1") -> Iterator[Publisher]:
    with tempfile.TemporaryDirectory() as directory:
        publisher = Publisher(Path(directory), address)
        handler = functools.partial(_Handler, directory=str(publisher.site))
        with ThreadingHTTPServer((address, PORT), handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield publisher
            finally:
                server.shutdown()
                run(*publisher.gnupg, "gpgconf", "--kill", "all")


class _Handler(SimpleHTTPRequestHandler):
    def parse_request(self) -> bool:
        is_valid = super().parse_request()
        # The tests change files within the second that this header can tell apart.
        if is_valid:
            del self.headers["If-Modified-Since"]
        return is_valid

    def log_message(self, *_: object) -> None:
        pass

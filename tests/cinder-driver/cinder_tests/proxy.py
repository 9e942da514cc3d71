"""An HTTP proxy between the driver and Ashlar, which loses, fails or delays the replies to chosen requests."""

import re
import threading
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cloud.processes import TIMEOUT_SECONDS


@dataclass
class Trap:
    """Catches one request whose method, path and body match. Ashlar executes it, but the driver misses the reply."""

    pattern: str
    status: int | None = None
    sprung: threading.Event = field(default_factory=threading.Event)
    released: threading.Event = field(default_factory=threading.Event)


class Proxy:
    def __init__(self, upstream: str) -> None:
        self.upstream = upstream
        self.address = ""
        self._traps: list[Trap] = []
        self._lock = threading.Lock()

    def hold_reply(self, pattern: str) -> Trap:
        trap = Trap(pattern)
        with self._lock:
            self._traps.append(trap)
        return trap

    def lose_reply(self, pattern: str) -> Trap:
        trap = self.hold_reply(pattern)
        trap.released.set()
        return trap

    def fail_reply(self, pattern: str) -> None:
        """Answers like a load balancer that has timed out."""
        self.lose_reply(pattern).status = 504

    def _take_trap(self, request: str) -> Trap | None:
        with self._lock:
            trap = next((trap for trap in self._traps if re.search(trap.pattern, request)), None)
            if trap:
                self._traps.remove(trap)
            return trap

    def start(self) -> None:
        proxy = self

        class Handler(BaseHTTPRequestHandler):
            def forward(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                with closing(HTTPConnection(proxy.upstream)) as upstream:
                    upstream.request(self.command, self.path, body, dict(self.headers))
                    reply = upstream.getresponse()
                    content = reply.read()
                if trap := proxy._take_trap(f"{self.command} {self.path} {body.decode()}"):
                    trap.sprung.set()
                    trap.released.wait(TIMEOUT_SECONDS)
                    if trap.status:
                        self.send_error(trap.status)
                    return
                self.send_response_only(reply.status)
                for name, value in reply.getheaders():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(content)

            do_GET = do_POST = do_PUT = do_DELETE = forward

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()

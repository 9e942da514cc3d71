"""A target of notifications, whose URL and token the cluster keeps as secrets."""

import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from checks import eventually, require_preserved
from cluster import Cluster

TARGET, PATH, TOKEN = "chat", "/hooks/release", "release-webhook-token"


class NotifyData:
    """The constructor adds a webhook with the installed binary. Its receiver ends with `stack`."""

    UNRECORDED = ("_received",)

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self._cluster, self._port = cluster, 0
        self.reopen(stack)
        self.url_file = cluster.secret_file("webhook-url", f"http://127.0.0.1:{self._port}{PATH}")
        token_file = cluster.secret_file("webhook-token", TOKEN)
        cluster.json("notify", "add", "webhook", TARGET, "--url-file", self.url_file, "--token-file", token_file)

    def reopen(self, stack: ExitStack) -> None:
        """Starts the receiver, on the port that it had before, if any."""
        received: list[tuple[str, str | None]] = []
        self._received = received

        class Receiver(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"]))
                received.append((self.path, self.headers["Authorization"]))
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """The test's output would get a line for each request."""

        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", self._port), Receiver))
        self._port = server.server_port
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)

    def verify(self) -> None:
        self._received.clear()
        # An API instance that has just started may not have taken over the sending yet.
        eventually(lambda: self._cluster.json("notify", "test", TARGET))
        require_preserved("the webhook's requests", set(self._received), {(PATH, f"Bearer {TOKEN}")})

    def continue_working(self) -> None:
        self._cluster.json("notify", "remove", TARGET)

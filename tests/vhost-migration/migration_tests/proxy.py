"""A vhost-user proxy that can lose the gateway's marks, to show that the guest would notice."""

import os
import select
import socket
import struct
import threading
from contextlib import suppress
from pathlib import Path

HEADER = struct.Struct("=III")
SET_LOG_BASE = 6
DESCRIPTORS_MAX = 8


def start_proxy(gateway: Path, *, loses_marks: bool) -> Path:
    """Returns a socket that serves one connection."""
    path = gateway.with_suffix(".proxy")
    listener = socket.create_server(str(path), family=socket.AF_UNIX)

    def serve() -> None:
        with listener, listener.accept()[0] as front, socket.socket(socket.AF_UNIX) as back, suppress(ConnectionError):
            back.connect(str(gateway))
            while True:
                sender = select.select([front, back], [], [])[0][0]
                if not _forward(sender, back if sender is front else front, loses_marks):
                    return

    threading.Thread(target=serve, daemon=True).start()
    return path


def _forward(sender: socket.socket, receiver: socket.socket, loses_marks: bool) -> bool:
    """Forwards one message. Returns False at the end of the connection."""
    header, descriptors, _, _ = socket.recv_fds(sender, HEADER.size, DESCRIPTORS_MAX)
    if not header:
        return False
    request, _, size = HEADER.unpack(header)
    payload = sender.recv(size, socket.MSG_WAITALL)
    if loses_marks and request == SET_LOG_BASE and descriptors:
        unread_log = os.memfd_create("unread-log")
        os.ftruncate(unread_log, os.fstat(descriptors[0]).st_size)
        os.close(descriptors[0])
        descriptors = [unread_log]
    socket.send_fds(receiver, [header + payload], descriptors)
    for descriptor in descriptors:
        os.close(descriptor)
    return True

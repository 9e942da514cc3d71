# One client that shows whichever certificate it is given, which QEMU and libnbd don't. Says whether "v" is served, and stays until its input ends.
# Arguments: HOST:PORT or a socket's path; the CA's file; the certificate's file and the key's, if there are any.
import socket
import ssl
import struct
import sys

address, authority, *own = sys.argv[1:]
ACK, INFO, STARTTLS, GO = 1, 3, 5, 7


def ask(connection, kind, data=b""):
    connection.sendall(b"IHAVEOPT" + struct.pack(">II", kind, len(data)) + data)
    with connection.makefile("rb") as replies:
        while len(head := replies.read(20)) == 20:
            _, _, reply, length = struct.unpack(">QIII", head)
            replies.read(length)
            if reply != INFO:
                return reply
    raise ConnectionError("closed")


context = ssl.create_default_context(cafile=authority)
if own:
    context.load_cert_chain(*own)
if address.startswith("/"):
    plain = socket.socket(socket.AF_UNIX)
    plain.connect(address)
else:
    plain = socket.create_connection(address.split(":"))
plain.recv(18, socket.MSG_WAITALL)
plain.settimeout(60)
plain.sendall(struct.pack(">I", 3))
assert ask(plain, STARTTLS) == ACK
try:
    secure = context.wrap_socket(plain, server_hostname="localhost")
    outcome = "served" if ask(secure, GO, b"\0\0\0\1v\0\0") == ACK else "refused"
except (ssl.SSLError, ConnectionError):
    outcome = "no TLS"
print(outcome, flush=True)
sys.stdin.read()

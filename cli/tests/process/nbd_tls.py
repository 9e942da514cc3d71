# What a listener with TLS accepts and refuses. Arguments: host, port, the folder of the certificates.
import socket
import ssl
import struct
import sys
import warnings

host, port, folder = sys.argv[1:]
warnings.simplefilter("ignore", DeprecationWarning)
ACK, TLS_REQD, STARTTLS, STRUCTURED_REPLY = 1, (1 << 31) + 5, 5, 8


def option(kind):
    return b"IHAVEOPT" + struct.pack(">II", kind, 0)


def receive(connection, count):
    data = b""
    while len(data) < count:
        more = connection.recv(count - len(data))
        if not more:
            raise ConnectionError("closed")
        data += more
    return data


def reply(connection):
    _, _, kind, length = struct.unpack(">QIII", receive(connection, 20))
    receive(connection, length)
    return kind


def is_served(version, has_certificate=True, injected=b""):
    context = ssl.create_default_context(cafile=folder + "/ca-cert.pem")
    context.minimum_version = context.maximum_version = version
    context.set_ciphers("ALL:@SECLEVEL=0")
    if has_certificate:
        context.load_cert_chain(folder + "/client-cert.pem", folder + "/client-key.pem")
    plain = socket.create_connection((host, int(port)), timeout=60)
    receive(plain, 18)
    plain.sendall(struct.pack(">I", 3) + option(STRUCTURED_REPLY) + option(STARTTLS) + injected)
    assert [reply(plain), reply(plain)] == [TLS_REQD, ACK]
    try:
        secure = context.wrap_socket(plain, server_hostname=host)
        secure.sendall(option(STRUCTURED_REPLY))
        return reply(secure) == ACK
    except (ssl.SSLError, ConnectionError):
        return False


for version in [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]:
    assert is_served(version), version
    assert not is_served(version, has_certificate=False), version
    assert not is_served(version, injected=option(STRUCTURED_REPLY)), version
assert not is_served(ssl.TLSVersion.TLSv1_1)
print("as required")

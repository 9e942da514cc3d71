"""Finds a block of an encrypted volume on an OSD's disk, by nothing but docs/internals/encryption.md.

It shares no code with Ashlar: AES and GCM are PyCryptodome's, BLAKE3 is b3sum's, and XTS is spelled out here.
Arguments: the key file, the cluster's id, the volume's id, its wrapped key in hexadecimal, the disk, the block's
number, and the text that the block begins with. It prints the first such block.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from Cryptodome.Cipher import AES  # type: ignore[import-not-found]

BLOCK = 4096


def unwrap(master: bytes, context: bytes, wrapped: bytes) -> bytes:
    ciphertext, tag, salt = wrapped[:64], wrapped[64:80], wrapped[80:]
    with tempfile.NamedTemporaryFile() as file:
        file.write(salt)
        file.flush()
        key = subprocess.run(["b3sum", "--keyed", "--raw", file.name], input=master, capture_output=True, check=True)
    gcm = AES.new(key.stdout, AES.MODE_GCM, nonce=bytes(12))
    gcm.update(context)
    return bytes(gcm.decrypt_and_verify(ciphertext, tag))


def decrypt(key: bytes, number: int, stored: bytes) -> bytes:
    data = AES.new(key[:32], AES.MODE_ECB)
    tweak = int.from_bytes(AES.new(key[32:], AES.MODE_ECB).encrypt(number.to_bytes(16, "little")), "little")
    plaintext = b""
    for at in range(0, len(stored), 16):
        unit = int.from_bytes(stored[at : at + 16], "little")
        plain = int.from_bytes(data.decrypt((unit ^ tweak).to_bytes(16, "little")), "little") ^ tweak
        plaintext += (plain if unit else 0).to_bytes(16, "little")
        tweak = (tweak << 1) ^ ((1 << 128 | 0x87) if tweak >> 127 else 0)
    return plaintext


def main() -> None:
    key_file, cluster, volume, wrapped, disk, number, start = sys.argv[1:]
    (line,) = (line for line in Path(key_file).read_text().splitlines() if line and not line.startswith("#"))
    key = unwrap(bytes.fromhex(line.split()[1]), f"{cluster}/{volume}".encode(), bytes.fromhex(wrapped))
    with open(disk, "rb") as file:
        while stored := file.read(BLOCK):
            if stored[:16] != bytes(16) and decrypt(key, int(number), stored[:16]).startswith(start.encode()):
                sys.stdout.buffer.write(decrypt(key, int(number), stored))
                return
    sys.exit("no block decrypts to that text")


main()

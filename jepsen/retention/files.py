"""Inspects the bytes in a data directory or a backup, without asking the server. Needs libzstd."""

import ctypes
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

ZSTD = ctypes.CDLL("libzstd.so.1")
ZSTD.ZSTD_findFrameCompressedSize.restype = ZSTD.ZSTD_decompress.restype = ctypes.c_ssize_t
ZSTD_MAGIC = re.compile(re.escape(b"\x28\xb5\x2f\xfd"))
BLOCK_BYTES_MAX = 4 << 20
PIECE = 12


def new_marker() -> str:
    """LZ4 copies random text as it is, but for chance matches. So at least one of these five pieces stays whole."""
    return "".join(secrets.choice("abcdefghijklmnopqrstuvwxyz") for _ in range(5 * PIECE))


def read_all(folder: Path) -> Iterator[tuple[Path, bytes]]:
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                yield Path(parent, name), Path(parent, name).read_bytes()


def zstd_blocks(data: bytes) -> Iterator[bytes]:
    block = ctypes.create_string_buffer(BLOCK_BYTES_MAX)
    for match in ZSTD_MAGIC.finditer(data):
        rest = data[match.start() :]
        packed = max(0, ZSTD.ZSTD_findFrameCompressedSize(rest, ctypes.c_size_t(len(rest))))
        size = ZSTD.ZSTD_decompress(block, ctypes.c_size_t(len(block)), rest, ctypes.c_size_t(packed))
        yield ctypes.string_at(block, max(0, size))


def search(folder: Path, markers: dict[str, str]) -> dict[str, Path]:
    """For the name of each marker that is found, a file that has it."""
    found = {}
    for path, data in read_all(folder):
        text = b"".join([data, *zstd_blocks(data)])
        for name, marker in markers.items():
            if any(marker[at : at + PIECE].encode() in text for at in range(0, len(marker), PIECE)):
                found[name] = path
    return found


def stored_rows(folder: Path) -> int:
    """Adds up the property `rocksdb.num.entries` of the table files. It counts expired and deleted rows too."""
    total = 0
    for path, data in read_all(folder):
        if path.suffix == ".sst":
            # The name shares 12 bytes with the previous property and has 7 more. The value is a varint.
            (count,) = re.findall(rb"\x0c\x07[\x01-\x09]entries([\x80-\xff]*[\x00-\x7f])", data)
            total += sum((byte & 0x7F) << (7 * place) for place, byte in enumerate(count))
    return total

"""The part of a job's log that the server does not have yet.

Offsets count every byte that the job wrote. The server ignores bytes that it already has, and shows a gap as a marker.
"""

from __future__ import annotations

import threading
from base64 import b64encode
from typing import Any

_BYTES_MAX = 1 << 20
# A full buffer drops its oldest bytes, but not those below this offset: the start of a log is as useful as its end.
_HEAD_BYTES = 512 << 10
# Keeps the log items of one request below the server's limit of 1,000.
_OVERHEAD_BYTES = 2_048


class Output:
    """A buffer of at most 1 MiB. Threads may share it."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._head, self._tail = bytearray(), bytearray()
        # The head ends at `min(_end, _HEAD_BYTES)`, and the tail at `_end`.
        self._end = 0

    def __len__(self) -> int:
        return len(self._head) + len(self._tail)

    def write(self, data: bytes) -> None:
        with self._lock:
            in_head = max(_HEAD_BYTES - self._end, 0)
            self._head += data[:in_head]
            self._tail += data[in_head:][-_BYTES_MAX:]
            self._end += len(data)
            del self._tail[: max(len(self) - _BYTES_MAX, 0)]

    def keep_last(self, size: int) -> None:
        self.forget(self._end - size)

    def forget(self, offset: int | None = None) -> None:
        """Drops the bytes below `offset`, or all of them."""
        with self._lock:
            for start, part in self._parts():
                del part[: None if offset is None else max(offset - start, 0)]

    def items(self, reference: dict[str, Any], limit: int = _BYTES_MAX) -> list[dict[str, Any]]:
        """The first `limit` bytes as log items of a request."""
        items = []
        with self._lock:
            for start, part in self._parts():
                if data := part[:limit]:
                    items.append({**reference, "offset": start, "data": b64encode(data).decode()})
                    limit -= len(data)
        return items

    def request_bytes(self) -> int:
        """About how much all items add to a request."""
        return len(self) * 4 // 3 + _OVERHEAD_BYTES

    def text(self) -> str:
        return (self._head + self._tail).decode(errors="replace")

    def _parts(self) -> list[tuple[int, bytearray]]:
        return [(min(self._end, _HEAD_BYTES) - len(self._head), self._head), (self._end - len(self._tail), self._tail)]

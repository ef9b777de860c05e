"""Connection settings from arguments and from the environment variables that the CLI reads."""

from __future__ import annotations

import codecs
import contextlib
import os
import re
import ssl
from collections.abc import Sequence
from urllib.parse import urlsplit


def servers(given: str | Sequence[str] | None) -> list[str]:
    named = given or os.environ.get("PUNCTUAL_SERVER") or "http://127.0.0.1:7070"
    listed = named.split(",") if isinstance(named, str) else named
    urls = [_base_url(url.strip()) for url in listed if url.strip()]
    if not urls:
        raise ValueError("the list of servers is empty; give at least one URL, such as http://127.0.0.1:7070")
    return urls


def tenant(given: str | None) -> str:
    return given or os.environ.get("PUNCTUAL_TENANT") or "default"


class Token:
    """The argument, else the content of PUNCTUAL_TOKEN_FILE, else PUNCTUAL_TOKEN. Threads may share it."""

    def __init__(self, given: str | None) -> None:
        self._path = None if given else os.environ.get("PUNCTUAL_TOKEN_FILE")
        self._variable = None if given else os.environ.get("PUNCTUAL_TOKEN")
        self.text = _checked_token(given, "the token argument") if given else next(iter(self._candidates()), None)

    def header(self) -> bytes:
        return f"Authorization: Bearer {self.text}\r\n".encode() if self.text else b""

    def replace(self, rejected: bytes) -> bool:
        """After a 401 for this header: rereads the file, and returns whether there is another token to try."""
        if self._path and self.header() == rejected:
            with contextlib.suppress(ValueError):  # the file is being replaced
                self.text = next((one for one in self._candidates() if one != self.text), self.text)
        return self.header() != rejected

    def _candidates(self) -> list[str]:
        """Raises the first source's error only if no source has a token."""
        found, errors = [], []
        for source, given in (("PUNCTUAL_TOKEN_FILE", self._path), ("PUNCTUAL_TOKEN", self._variable)):
            try:
                if given:
                    found.append(read_token(source, given) if source.endswith("FILE") else _checked_token(given, source))
            except ValueError as error:
                errors.append(error)
        if errors and not found:
            raise errors[0]
        return found


def jwt_file() -> str | None:
    return os.environ.get("PUNCTUAL_JWT_FILE") or None


def read_token(variable: str, path: str) -> str:
    try:
        with open(path, "rb") as file:
            content = file.read(65_536)
    except OSError as error:
        raise ValueError(f"cannot read {variable} {path}: {error.strerror}") from error
    # Windows editors and PowerShell write a byte order mark.
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return _checked_token(content.decode("utf-16" if is_utf16 else "utf-8-sig", "replace"), path)


def tls(urls: Sequence[str], given: ssl.SSLContext | None) -> ssl.SSLContext | None:
    if given is not None or not any(url.lower().startswith("https") for url in urls):
        return given
    path = os.environ.get("PUNCTUAL_CA_FILE") or None
    try:
        return ssl.create_default_context(cafile=path)
    except OSError as error:
        error.strerror = f"cannot read PEM certificates from PUNCTUAL_CA_FILE {path}: {error.strerror}"
        raise


def _checked_token(text: str, source: str) -> str:
    text = text.strip()
    if not re.fullmatch(r"[!-~]+", text):
        raise ValueError(f"{source} must contain one token and nothing else")
    return text


def _base_url(text: str) -> str:
    url = text.rstrip("/") if "://" in text else f"http://{text.rstrip('/')}"
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.path or parts.query or "@" in url:
        raise ValueError(f"{text!r} is not the address of a server; write http://host:port or https://host:port")
    return url

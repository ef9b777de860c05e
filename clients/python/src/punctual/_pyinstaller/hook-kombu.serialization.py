"""With every broker, kombu imports the library's entry point by name, which PyInstaller cannot see."""

from contextlib import suppress
from importlib.metadata import PackageNotFoundError

from PyInstaller.utils.hooks import copy_metadata

hiddenimports = ["_punctual_kombu", "punctual.celery"]

# Bundle the package's metadata, which declares the entry point. The distribution's name depends on where it was
# installed from.
datas = []
for name in ("punctual", "punctual-client"):
    with suppress(PackageNotFoundError):
        datas += copy_metadata(name)

"""Makes PyInstaller bundle this library's kombu entry point.

kombu imports it by name, whichever broker is used, and PyInstaller cannot detect such an import.
"""

from contextlib import suppress
from importlib.metadata import PackageNotFoundError

from PyInstaller.utils.hooks import copy_metadata

hiddenimports = ["_punctual_kombu", "punctual.celery"]

# Bundle the package's metadata, which declares the kombu entry point. Try both distribution names, because the name
# depends on where the package was installed from.
datas = []
for name in ("punctual", "punctual-client"):
    with suppress(PackageNotFoundError):
        datas += copy_metadata(name)

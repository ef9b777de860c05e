"""Prints the software bill of materials in CycloneDX format: build_sbom.py BINARY VERSION [DEBIAN-PACKAGE...].

It lists the crates and the C++ runtime in the server binary for this platform, and the Debian packages in the image. The
client libraries have no dependencies.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any
from urllib.parse import quote

from build_image import output
from linkage import needed_libraries

Component = dict[str, Any]


def component(name: str, version: str, namespace: str, qualifiers: str = "") -> Component:
    purl = f"pkg:{namespace}/{quote(name)}@{quote(version)}{qualifiers}"
    return {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}


def crates() -> list[Component]:
    lock = Path(__file__).parents[2].joinpath("Cargo.lock").read_text()
    locked = re.findall(r'name = "(.+)"\nversion = "(.+)"\nsource = .+\nchecksum = "(.+)"', lock)
    checksums = {(name, version): checksum for name, version, checksum in locked}
    options = ["--locked", "--package", "punctual", "--edges", "normal,no-proc-macro", "--prefix", "none", "--color", "never"]
    tree = output("cargo", "tree", *options, "--features", "jemalloc", "--format", "{p}|{l}|")
    found = []
    for name, version, licence in sorted(set(re.findall(r"(?m)^(\S+) v([^\s|]+)[^|]*\|([^|]*)\|", tree))):
        # Punctual's own crates have no checksum.
        if checksum := checksums.get((name, version)):
            crate = component(name, version, "cargo")
            crate["hashes"] = [{"alg": "SHA-256", "content": checksum}]
            if licence:
                crate["licenses"] = [{"expression": " OR ".join(part.strip() for part in licence.split("/"))}]
            found.append(crate)
    return found


def cxx_runtime(binary: str) -> list[Component]:
    """Zig links LLVM's runtime statically, in the version of its own Clang. Other builds load libstdc++."""
    if "libstdc++.so.6" in needed_libraries(binary):
        return []
    clang = re.search(r"clang version ([\d.]+)", output("readelf", "--string-dump=.comment", binary))
    if not clang:
        sys.exit(f"error: the C++ runtime in {binary} is unknown; build the server with scripts/dist")
    licences = [{"expression": "Apache-2.0 WITH LLVM-exception"}]
    return [{**component(name, clang[1], "generic/llvm"), "licenses": licences} for name in ("libcxx", "libcxxabi", "libunwind")]


def debian_package(name: str) -> Component:
    shown = output("dpkg-query", "--show", "--showformat", "${Version} ${Architecture}\n", name)
    version, architecture = shown.split()[:2]
    vendor = subprocess.getoutput('. /etc/os-release && echo "$ID"')
    package = component(name, version, f"deb/{vendor}", f"?arch={architecture}")
    return {**package, "description": "Only in the container image"}


def main(binary: str, version: str, *packages: str) -> None:
    product = {"type": "application", "name": "punctual", "version": version, "licenses": [{"expression": "Apache-2.0 OR MIT"}]}
    components = crates() + cxx_runtime(binary) + [debian_package(name) for name in packages]
    bom = {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": {"component": product}}
    json.dump({**bom, "components": components}, sys.stdout, indent=1)


if __name__ == "__main__":
    main(*sys.argv[1:])

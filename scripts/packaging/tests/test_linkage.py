"""A wheel's tag follows from what its binary needs, not from the machine that built it."""

import platform
import sys
from pathlib import Path

import pytest
from commands import output
from manual import CHECKOUT


@pytest.mark.parametrize(
    ("needs", "tag"),
    [
        ({"libc.so.6": "GLIBC_2.9", "libm.so.6": "GLIBC_2.28"}, "manylinux_2_28"),
        ({"libc.so.6": "GLIBC_2.2.5"}, "manylinux_2_17"),
        ({"libc.so.6": "GLIBC_ABI_DT_RELR"}, "linux"),
        ({"libc.so.6": "GLIBC_2.28", "libstdc++.so.6": "GLIBCXX_3.4.30"}, "linux"),
        ({"libc.so.6": "GLIBC_2.28", "libz.so.1": ""}, "linux"),
    ],
)
def test_the_tag_of_the_wheel(needs: dict[str, str], tag: str) -> None:
    compile_c = ["cc", "-shared", "-fPIC", "-nostdlib", "-x", "c", "-", "-x", "none"]
    for i, (library, version) in enumerate(needs.items()):
        Path("versions").write_text(f"{version} {{ global: *; }};")
        output(*compile_c, "-Wl,--version-script=versions", "-o", library, input=f"int symbol{i};")
    uses = "".join(f"extern int symbol{i}; int *use{i} = &symbol{i};" for i in range(len(needs)))
    output(*compile_c, *needs, "-o", "binary", input=uses)
    output(sys.executable, CHECKOUT / "scripts/packaging/build_wheel.py", "binary", "1", ".")
    assert [path.name for path in Path().glob("*.whl")] == [f"punctual_server-1-py3-none-{tag}_{platform.machine()}.whl"]

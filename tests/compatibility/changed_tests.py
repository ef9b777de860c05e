"""Leaves only the changed tests in a copy of a release: python3 changed_tests.py FOLDER FILE...

A test that this checkout has word for word already runs with the current library, so it is marked as skipped. If any other
statement of its file has changed, such as a table of cases, the whole file stays. Prints each FILE that has a test left.
"""

import re
import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
# By file suffix: the start of a test, and the text that skips it.
TESTS = {
    ".py": (r"^(?:async )?def test_", r'@__import__("pytest").mark.skip\n\g<0>'),
    ".mjs": (r"(?<![.\w])test\(", "test.skip("),
    ".go": (r"^func Test\w+\(t \*testing\.T\) \{", r"\g<0> t.Skip();"),
}


def statements(source: str) -> list[str]:
    """Splits formatted source code at each line that is not indented. Decorators stay with their function."""
    found = [""]
    for line in source.splitlines(keepends=True):
        is_decorated = found[-1].startswith("@") and not re.search(r"^(async def|def|class) ", found[-1], re.MULTILINE)
        if re.match(r"[^\s)\]}]", line) and not is_decorated:
            found.append("")
        found[-1] += line
    return found


def without_repeats(released: str, current: str, suffix: str) -> str | None:
    """Returns None if no test is left."""
    start, skipped = TESTS[suffix]
    test, parts, kept = re.compile(start, re.MULTILINE), statements(released), set(map(str.strip, statements(current)))
    changed = [part for part in parts if part.strip() not in kept and not re.match(r"#|//|(import|from) ", part)]
    if not changed:
        return None
    if not all(map(test.search, changed)):
        return released
    return "".join(part if part in changed else test.sub(skipped, part) for part in parts)


def main() -> None:
    folder, *files = map(Path, sys.argv[1:])
    for file in files:
        copy = CHECKOUT / file.resolve().relative_to(folder.resolve())
        released = file.read_text()
        left = without_repeats(released, copy.read_text(), file.suffix) if copy.exists() else released
        if left is None:
            # Go compiles and runs all files of a package together.
            file.write_text(re.sub(*TESTS[file.suffix], released, flags=re.MULTILINE))
        else:
            file.write_text(left)
            print(file)


if __name__ == "__main__":
    main()

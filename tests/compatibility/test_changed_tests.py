"""A released test runs with the current library only if this checkout's copy of it differs."""

import unittest

from changed_tests import without_repeats

SOURCES = {
    ".py": 'CASES = [7]\n\n\n@mark(\n    "a"\n)\ndef test_a():\n    one()\n\n\nasync def test_b():\n    two()\n',
    ".mjs": 'const CASES = [7];\n\nfor (const x of CASES)\n  test("a", () => one());\ntest("b", () => {\n  two();\n});\n',
    ".go": "var cases = 7\n\nfunc TestA(t *testing.T) {\n\tone()\n}\n\nfunc TestB(t *testing.T) {\n\ttwo()\n}\n",
}


class ChangedTests(unittest.TestCase):
    def test_new_statements_and_comments_leave_no_test(self) -> None:
        for suffix, source in SOURCES.items():
            self.assertIsNone(without_repeats("// old\n" + source, source + "\nthree()\n", suffix))

    def test_only_the_unchanged_test_is_skipped(self) -> None:
        skipped = {".py": ".skip\ndef test_a", ".mjs": 'test.skip("a"', ".go": "t.Skip();\n\tone"}
        for suffix, source in SOURCES.items():
            left = without_repeats(source, source.replace("two()", "two(2)"), suffix) or ""
            self.assertIn(skipped[suffix], left)
            self.assertEqual(left.lower().count("skip"), 1)

    def test_a_changed_decorator_keeps_its_test(self) -> None:
        left = without_repeats(SOURCES[".py"], SOURCES[".py"].replace('"a"', '"b"'), ".py") or ""
        self.assertIn(")\ndef test_a", left)
        self.assertIn(".skip\nasync def test_b", left)

    def test_a_changed_table_keeps_every_test(self) -> None:
        for suffix, source in SOURCES.items():
            self.assertEqual(without_repeats(source, source.replace("7", "8"), suffix), source)

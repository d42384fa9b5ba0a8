"""`.ci/links` names each broken link, and no other."""

import pathlib
import subprocess
import tempfile
import unittest

CHECKER = pathlib.Path(__file__).parents[2] / ".ci/links"
# The checker reads this file too, so it must not spell out the path of a missing page.
DOCS = "docs"
PAGE = "# `peg.toml` and [more](#twice)\n## Twice\n## Twice\n```sh\n# comment\n```\n"


class Links(unittest.TestCase):
    def assert_faults(self, name: str, text: str, faults: list[str]) -> None:
        with tempfile.TemporaryDirectory() as folder:
            root = pathlib.Path(folder)
            subprocess.run(["git", "init", "--quiet", root], check=True)
            (root / DOCS).mkdir()
            (root / DOCS / "page.md").write_text(PAGE)
            (root / name).write_text(text)
            done = subprocess.run([CHECKER, root], capture_output=True, text=True)
        self.assertEqual(done.stderr.splitlines(), [f"{name}:{fault}" for fault in faults])
        self.assertEqual(done.returncode, int(bool(faults)))

    def test_headings_other_hosts_and_code_pass(self) -> None:
        text = "[a](page.md#pegtoml-and-more) [b](page.md#twice-1) [c](https://example.org/x) `d[0](e)`\n"
        self.assert_faults(f"{DOCS}/a.md", text, [])

    def test_missing_files_and_headings_are_named_with_their_lines(self) -> None:
        text = "```\n[a](b)\n```\n[`c`](lost.md)\n[d](page.md#comment)\n[e]: #twice\n"
        faults = ["4: lost.md: no such file", "5: page.md#comment: no such heading", "6: #twice: no such heading"]
        self.assert_faults(f"{DOCS}/a.md", text, faults)

    def test_sources_must_name_existing_pages(self) -> None:
        text = f'// {DOCS}/page.md, https://example.org/{DOCS}/other.md\n"/../../{DOCS}/lost.md"\n'
        self.assert_faults("main.rs", text, [f"2: {DOCS}/lost.md: no such file"])

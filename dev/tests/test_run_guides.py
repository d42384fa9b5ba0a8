"""`dev/run-guides` fails where a reader would."""

import pathlib
import subprocess
import tempfile
import unittest

RUNNER = pathlib.Path(__file__).parents[1] / "run-guides"
SERVER = "<!-- runs until stopped, ready at port 8000 -->\n"


def run(text):
    with tempfile.NamedTemporaryFile("w", suffix=".md") as page:
        page.write("# Title\n\n## First\n" + text)
        page.flush()
        done = subprocess.run([RUNNER, "/bin/echo", page.name], capture_output=True, text=True)
        return done.returncode, done.stdout + done.stderr


class Guides(unittest.TestCase):
    def assert_fails(self, text, cause):
        status, output = run(text)
        self.assertEqual(status, 1, output)
        self.assertIn(cause, output)

    def test_blocks_share_a_shell_and_its_server_until_the_second_section(self):
        server = SERVER + "```sh\nNAME=page\nwarpline hello >$NAME\npython3 -m http.server \\\n    8000  # serves\n```\n"
        client = "```text\nfalse\n```\n```sh\ncurl --fail 127.0.0.1:8000/$NAME | grep hello\n```\n"
        status, output = run(server + client + "## Second\n```sh\nfalse\n```\n")
        self.assertEqual(status, 0, output)

    def test_a_marked_section_runs_in_the_same_shell(self):
        first = "```sh\nNAME=missing\n```\n## Second\n" + SERVER + "```sh\nfalse\n```\n"
        marked = first + "## Third\n<!-- this section runs too -->\n"
        self.assert_fails(marked + "```sh\nls $NAME\n```\n", "line 15 ended with status 2")
        status, output = run(marked + "```sh\ntrue\n```\n## Fourth\n```sh\nfalse\n```\n")
        self.assertEqual(status, 0, output)

    def test_a_failed_command_is_named_with_its_line(self):
        self.assert_fails("```sh\ntrue\nls missing\ntrue\n```\n", "line 6 ended with status 2: ls missing")
        self.assert_fails("```sh\nfalse | cat\n```\n", "line 5")

    def test_a_failure_of_cast_counts(self):
        self.assert_fails("```sh\ncast to-dec 0x10\ncast to-dec zz\n```\n", "line 6 ended with status 1")

    def test_a_server_must_keep_running(self):
        self.assert_fails(SERVER + "```sh\ntrue\n```\n", "the server above line 7 has stopped")

    def test_the_next_block_waits_for_the_words_of_a_server(self):
        marker = '<!-- runs until stopped, ready at "Done loading" -->\n'
        server = "```sh\nsleep 0.5; touch loaded; echo Done loading; sleep infinity\n```\n"
        status, output = run(marker + server + "```sh\ntest -e loaded\n```\n")
        self.assertEqual(status, 0, output)

    def test_a_guide_needs_a_command(self):
        self.assert_fails("```sh\n# nothing\n```\n## Second\n```sh\ntrue\n```\n", "has no command")

    def test_only_a_marked_page_has_the_repository(self):
        self.assert_fails("```sh\ntest -e Cargo.toml\n```\n", "line 5")
        self.assertEqual(run("<!-- runs in a clone -->\n```sh\ntest -e Cargo.toml\n```\n")[0], 0)

"""`.ci/circles` finds a circle of six modules, however its last import is written."""

import pathlib
import subprocess
import tempfile
import unittest

CHECK = pathlib.Path(__file__).parents[2] / ".ci/circles"
# Each module imports the next one. Every case adds to `f`, or replaces files.
ROOT = "mod a; mod b; mod c; mod d; mod e; pub use a::{A, A as Other}; pub use self::b::*;"
CHAIN = {f"{a}.rs": f"use crate::{b}::X; pub struct {a.upper()};" for a, b in zip("abcde", "bcdef", strict=True)}
BACK = "use crate::a::A;"
CIRCLES = {
    "plain": {"f.rs": BACK},
    "group": {"f.rs": "use crate::{f::{X, Y}, a::{self},};"},
    "expression": {"f.rs": "fn x<'a>() { ('\"', crate::a::x::<u8>(\"//\")) }"},
    "re-export": {"f.rs": "use crate::A;"},
    "renamed re-export": {"f.rs": "use crate::Other;"},
    "glob of the root": {"f.rs": "use super::*; fn x(_: A) {}"},
    "glob in the root": {"f.rs": "use crate::B;", "b.rs": CHAIN["b.rs"] + BACK},
    "super": {"f.rs": "mod x;", "f/x.rs": "use super::super::a::A;"},
    "mod.rs": {"f/mod.rs": "use super::a::A;"},
    "path": {"f.rs": '#[path = "y/z.rs"] mod x;', "y/z.rs": "mod w;", "y/w.rs": BACK},
    "after a test": {"f.rs": "#[cfg(test)] mod tests {} " + BACK},
    "code of the root": {"lib.rs": ROOT + "mod f; fn x(_: A) {}", "e.rs": "use crate::x;", "f.rs": ""},
}
HARMLESS = {
    "five modules": {"f.rs": "use crate::b::B;"},
    "comments and strings": {"f.rs": f'/// {BACK}\n/* {BACK} */ const X: &str = r#""{BACK}"#;'},
    "tests": {"f.rs": f"#[cfg(test)] mod tests {{ {BACK} }} #[cfg(all(test, unix))] mod missing;"},
    "function for tests": {"f.rs": "#[cfg(test)] fn x<T, U>() { crate::a::x() }"},
    "own module": {"f.rs": "mod a {} mod x { use super::a::A; }"},
}


def check(files):
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "Cargo.toml").write_text('workspace.members = ["crates/*"]')
        for name, text in ({"lib.rs": ROOT + "mod f;"} | CHAIN | files).items():
            file = pathlib.Path(folder, "crates/x/src", name)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        done = subprocess.run([CHECK, folder], capture_output=True, text=True, timeout=60)
        return done.returncode, done.stdout + done.stderr


class Circles(unittest.TestCase):
    def test_six_modules_fail(self):
        for name, files in CIRCLES.items():
            with self.subTest(name):
                status, output = check(files)
                self.assertEqual(status, 1)
                self.assertIn("crates/x: a circle of 6 modules", output)

    def test_other_code_passes(self):
        for name, files in HARMLESS.items():
            with self.subTest(name):
                self.assertEqual(check(files), (0, ""))

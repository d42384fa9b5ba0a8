"""Runs rustdoc on two versions of a small crate, and checks which changes count as breaks."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from compare import compare

TYPE = "pub struct A(u8); impl A { pub fn get(&self) -> u8 { self.0 } }"
USER = "pub fn f(_: A) {}"
RENAMED = (TYPE + USER).replace("A", "B")
BREAKING = {
    "removed_function": ("pub fn f() {}", "fn f() {}"),
    "removed_method": (TYPE, "pub struct A(u8);"),
    "removed_export": ("pub use std::fs::File;", ""),
    "removed_derive": ("#[derive(Clone)] pub struct A;", "pub struct A;"),
    "removed_const": ("pub const fn f() {}", "pub fn f() {}"),
    "removed_send": ("pub struct A(u8);", "pub struct A(*const u8);"),
    "other_parameter": ("pub fn f(_: Vec<u8>) {}", "pub fn f(_: Vec<u16>) {}"),
    "other_result": (TYPE, TYPE.replace("u8", "u16")),
    "other_receiver": (TYPE, TYPE.replace("&self", "&mut self")),
    "other_error": ("pub fn f(_: std::io::Error) {}", "pub fn f(_: std::fmt::Error) {}"),
    "other_field": ("pub struct A(pub u8, u8);", "pub struct A(pub u16, u8);"),
    "other_name": (TYPE + USER, RENAMED),
    "other_alias": (TYPE, "pub struct B(u8); pub type A = B;"),
    "new_bound": ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}"),
    "new_field": ("pub struct A { pub a: u8 }", "pub struct A { pub a: u8, pub b: u8 }"),
    "new_private_field": ("pub struct A { pub a: u8 }", "pub struct A { pub a: u8, b: u8 }"),
    "new_variant": ("pub enum A { B }", "pub enum A { B, C }"),
    "new_variant_field": ("pub enum A { B(u8) }", "pub enum A { B(u8, u8) }"),
    "new_non_exhaustive": ("pub enum A { B }", "#[non_exhaustive] pub enum A { B }"),
    "new_required_item": ("pub trait A {}", "pub trait A { fn f(&self); }"),
    "new_supertrait": ("pub trait A {}", "pub trait A: Send {}"),
}
COMPATIBLE = {
    "moved": (TYPE + USER, f"mod inner {{ {TYPE} }} pub use inner::A; {USER}"),
    "moved_by_glob": (TYPE, f"mod inner {{ {TYPE} }} pub use inner::*;"),
    "moved_to_a_crate": (TYPE + USER, f"pub use warpline_other::A; {USER}"),
    "renamed_by_type": (TYPE + USER, RENAMED + "pub type A = B;"),
    "renamed_by_use": (TYPE + USER, RENAMED + "pub use self::B as A;"),
    "renamed_parameter": ("pub fn f(a: u8) {}", "#[deprecated] pub const fn f(b: u8) {}"),
    "moved_bound": ("pub fn f<T: Send>(_: T) {}", "pub fn f<T>(_: T) where T: Send {}"),
    "new_derive": (TYPE, "#[derive(Clone)]" + TYPE),
    "open_struct": ("pub struct A { a: u8 }", "pub struct A { a: u8, pub b: u8 }"),
    "open_enum": ("#[non_exhaustive] pub enum A { B }", "#[non_exhaustive] pub enum A { B, C }"),
    "provided_item": ("pub trait A {}", "pub trait A { fn f(&self) {} }"),
}
WRAPPER = Path(__file__).with_name("rustdoc").resolve()
RUSTDOC = [str(WRAPPER), "-Zunstable-options", "--output-format=json"]


class Changes(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        for tool in (["rustc", "--emit=metadata"], RUSTDOC):
            self.build(tool, "warpline_other", f"mod inner {{ {TYPE} }} pub use inner::A;")

    def build(self, tool: list[str], name: str, source: str) -> None:
        options = ["-", "--edition=2024", "--crate-type=lib", "--out-dir=.", "-Awarnings", "-L."]
        command = [*tool, *options, "--crate-name", name]
        subprocess.run(command, input=source.encode(), cwd=self.folder, check=True, timeout=300)

    def check(self, version: int, *, update: bool) -> list[str]:
        cases = (BREAKING | COMPATIBLE).items()
        source = "".join(f"pub mod {name} {{ {versions[version]} }}" for name, versions in cases)
        self.build([*RUSTDOC, "--extern=warpline_other"], "warpline_cases", source)
        return compare(self.folder.glob("*.json"), self.folder, update=update)

    def test_only_breaking_changes_fail_after_an_update(self) -> None:
        self.assertEqual(self.check(0, update=True), [])
        for update in (True, False):
            problems = self.check(1, update=update)
            self.assertEqual({line.split("::")[1] for line in problems}, set(BREAKING), problems)

    def test_an_unrecorded_item_fails(self) -> None:
        self.assertIn("added warpline_other::A::get: fn(&self) -> u8", self.check(0, update=False))

    def test_a_removed_crate_fails(self) -> None:
        self.check(0, update=True)
        problems = compare([], self.folder, update=True)
        self.assertIn("broken warpline_other::A::get: fn(&self) -> u8", problems)
